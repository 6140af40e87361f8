package login

import (
	"bufio"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/pires/go-proxyproto"

	"mtm/internal/mtm"
)

// proxyBuffer is a buffer size, in bytes, that fits the longest header of version 1 of the PROXY protocol.
const proxyBuffer = 128

// addressOf converts a TCP address to an AddrPort without zone or IPv4 mapping. It returns the zero value for any other kind of address.
func addressOf(addr net.Addr) netip.AddrPort {
	tcp, ok := addr.(*net.TCPAddr)
	if !ok {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(tcp.AddrPort().Addr().Unmap().WithZone(""), tcp.AddrPort().Port())
}

// fromProxy reports whether the connection comes from a configured load balancer. Only those may send a PROXY header, because any client could
// forge one.
func (a *Login) fromProxy() bool {
	return !a.Forwarded && slices.ContainsFunc(a.access.Proxies, func(p netip.Prefix) bool { return p.Contains(a.Client.Addr.Addr()) })
}

// readProxyHeader reads a load balancer's PROXY protocol header, and replaces the Login's client address with the one in the header.
func (a *Login) readProxyHeader() error {
	in := bufio.NewReaderSize(a.Conn, proxyBuffer)
	if _, err := in.Peek(1); err != nil {
		return err
	}
	client, err := proxiedClient(in, a.Client.Addr)
	if err != nil {
		e := &mtm.Error{
			Code: "08P01", Msg: fmt.Sprintf("invalid PROXY protocol header from %s: %v", a.Client.Addr.Addr(), err),
			Hint: "Enable the PROXY protocol in the load balancer, or remove its address from the setting proxy_from.",
		}
		Tell(a.Conn, e)
		return e
	}
	if rest, _ := in.Peek(in.Buffered()); len(rest) > 0 {
		a.Conn = &prefixConn{Conn: a.Conn, prefix: rest}
	}
	a.Client.Addr = client
	a.ticket.move(client.Addr())
	return nil
}

// proxiedClient reads a PROXY protocol header, and returns the client's address. It returns the proxy's address for the proxy's own health
// checks, and for a client on a remote proxy's loopback interface, which must not count as local to this machine.
func proxiedClient(in *bufio.Reader, proxy netip.AddrPort) (netip.AddrPort, error) {
	header, err := proxyproto.Read(in)
	if err != nil || header.Command.IsLocal() {
		return proxy, err
	}
	client := addressOf(header.SourceAddr)
	switch {
	case !client.IsValid():
		return proxy, fmt.Errorf("the client's address %v is not one of TCP", header.SourceAddr)
	case client.Addr().IsLoopback() && !proxy.Addr().IsLoopback():
		return proxy, nil
	}
	return client, nil
}
