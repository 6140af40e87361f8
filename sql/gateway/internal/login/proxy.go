package login

import (
	"bufio"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/pires/go-proxyproto"

	"mtm"
)

// proxyBuffer holds the longest header of version 1, in bytes.
const proxyBuffer = 128

// addressOf is zero for what is no TCP address.
func addressOf(addr net.Addr) netip.AddrPort {
	tcp, ok := addr.(*net.TCPAddr)
	if !ok {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(tcp.AddrPort().Addr().Unmap().WithZone(""), tcp.AddrPort().Port())
}

// fromProxy reports whether the connection is that of a load balancer. A header is never guessed at: any client could send one.
func (a *Login) fromProxy() bool {
	return !a.Forwarded && slices.ContainsFunc(a.access.Proxies, func(p netip.Prefix) bool { return p.Contains(a.Client.Addr.Addr()) })
}

// readProxyHeader makes the client that the header names the Login's.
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

// proxiedClient reads a header. The proxy stands for its own checks, and for a client on its own machine, which is not local to this one.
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
