package gateway

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/netip"
	"testing"

	"mtm/sql/gateway/hba"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
)

// headerConn sends a header together with the first bytes.
type headerConn struct {
	net.Conn
	header string
}

func (c *headerConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(append([]byte(c.header), b...))
	n, c.header = max(0, n-len(c.header)), ""
	return n, err
}

func TestOnlyListedProxiesNameTheClient(t *testing.T) {
	server, _ := newAuthority(t).issue("server")
	h := startWith(t, hba.Access{
		Certificate: server, Proxies: []netip.Prefix{netip.MustParsePrefix("127.0.0.2/32")},
		Rules: rules(t, "host all all 192.0.2.7/32 scram-sha-256"),
	})
	const admitted, stranger = "PROXY TCP4 192.0.2.7 127.0.0.1 1234 5432\r\n", "PROXY TCP4 192.0.2.8 127.0.0.1 1234 5432\r\n"
	for _, c := range []struct {
		from            byte
		header, refusal string
		tls             *tls.Config
	}{
		{from: 2, header: admitted},
		{from: 2, header: admitted, tls: &tls.Config{InsecureSkipVerify: true}},
		{from: 2, header: stranger, refusal: `hba_file for host "192.0.2.8"`},
		{from: 2, refusal: "invalid PROXY protocol header from 127.0.0.2"},
		{from: 3, header: admitted, refusal: "invalid length of startup packet"},
	} {
		conf, err := pgconn.ParseConfig(fmt.Sprintf("host=127.0.0.1 port=%d user=scrammer password=secret dbname=postgres sslmode=disable", h.port))
		require.NoError(t, err)
		conf.TLSConfig, conf.DialFunc = c.tls, func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, c.from)}}).DialContext(ctx, network, address)
			return &headerConn{conn, c.header}, err
		}
		conn, err := pgconn.ConnectConfig(t.Context(), conf)
		if c.refusal != "" {
			require.ErrorContains(t, err, c.refusal)
			continue
		}
		require.NoError(t, err)
		require.NoError(t, conn.Ping(t.Context()))
		require.NoError(t, conn.Close(t.Context()))
	}
}
