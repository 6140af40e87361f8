package login

import (
	"bufio"
	"io"
	"net/netip"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const (
	proxyV2      = "\r\n\r\n\x00\r\nQUIT\n"
	proxyAddress = "10.0.0.5:999"
	twoAddresses = "\x00\x0c\xc0\x00\x02\x07\x0a\x00\x00\x01\x04\xd2\x15\x38"
)

// proxyHeaders gives the client of each; empty: it is refused.
var proxyHeaders = map[string]string{
	"PROXY TCP4 192.0.2.7 10.0.0.1 1234 5432\r\n": "192.0.2.7:1234",
	"PROXY TCP6 2001:db8::7 ::1 1234 5432\r\n":    "[2001:db8::7]:1234",
	proxyV2 + "\x21\x11" + twoAddresses:           "192.0.2.7:1234",
	"PROXY TCP4 127.0.0.1 127.0.0.1 1 5432\r\n":   proxyAddress,
	"PROXY UNKNOWN\r\n":                           proxyAddress,
	proxyV2 + "\x20\x00\x00\x00":                  proxyAddress,
	proxyV2 + "\x21\x12" + twoAddresses:           "", // UDP
	proxyV2 + "\x21\x11\xff\xff":                  "",
	"PROXY TCP4 " + strings.Repeat("1", 200):      "",
	"\x00\x00\x00\x08\x04\xd2\x16\x2f":            "",
}

func clientOf(header string) (netip.AddrPort, error) {
	return proxiedClient(bufio.NewReaderSize(strings.NewReader(header), proxyBuffer), netip.MustParseAddrPort(proxyAddress))
}

func TestClientOfAProxyHeader(t *testing.T) {
	for header, want := range proxyHeaders {
		if got, err := clientOf(header); want == "" {
			require.Error(t, err, "%q", header)
		} else {
			require.NoError(t, err, "%q", header)
			require.Equal(t, want, got.String())
		}
	}
}

func FuzzProxyHeader(f *testing.F) {
	for header := range proxyHeaders {
		f.Add(header)
	}
	f.Fuzz(func(t *testing.T, header string) {
		got, _ := clientOf(header)
		require.True(t, got.IsValid() && !got.Addr().IsLoopback(), "%v", got)
	})
}

func TestProxiedClientsAreDisplacedByTheirOwnAddress(t *testing.T) {
	var l limits
	proxy, one, other := netip.MustParseAddr("10.0.0.5"), netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")
	var tickets []*ticket
	for range 3 {
		tickets = append(tickets, l.enter(io.NopCloser(nil), proxy, 3))
	}
	tickets[2].move(other)
	tickets[1].move(other)
	tickets[0].move(one)
	l.enter(io.NopCloser(nil), proxy, 3)
	for i, ticket := range tickets {
		require.Equal(t, i == 1, ticket.displaced, i)
	}
}
