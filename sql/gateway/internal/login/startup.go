package login

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"mtm/internal/pg/pgname"
	"mtm/sql/gateway/internal/wire"

	"mtm/internal/mtm"
)

// The codes in the place of a protocol version (PostgreSQL manual, "Message Formats").
const (
	cancelCode = 80877102
	sslCode    = 80877103
	gssCode    = 80877104
	alpn       = "postgresql"
)

// AdminName is the application_name of an operator, and its role.
const AdminName = "mtm_admin"

// inspectorNames are the values of application_name for Login.Inspects. mtmctl repair uses that of verify.
var inspectorNames = []string{"mtmctl verify", "mtmctl maintain"}

// Sizes, in bytes.
const (
	maxStartup  = 10000    // MAX_STARTUP_PACKET_LENGTH
	maxPassword = 64 << 10 // PG_MAX_AUTH_TOKEN_LENGTH
)

// guardOption is added to a client's startup options: the guard (package plan), and two signs for the event triggers of schema mtm.
const guardOption = "-c default_transaction_read_only=on -c mtm.gateway=on -c mtm.gateway_locks=on"

// Key is what a cancel request must know of a session: its BackendKeyData.
type Key struct {
	PID    int32
	Secret []byte
}

func parseKey(b []byte) (Key, bool) {
	if len(b) < 8 {
		return Key{}, false
	}
	return Key{int32(binary.BigEndian.Uint32(b)), bytes.Clone(b[4:])}, true
}

// CancelRequest is the packet that cancels what the session runs.
func (k Key) CancelRequest() []byte {
	return plainPacket(append(binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(nil, cancelCode), uint32(k.PID)), k.Secret...))
}

// Greet answers the requests that come before a startup packet, and reads that packet. false: the client has wanted no more.
func (a *Login) Greet(ctx context.Context) (bool, error) {
	raw := a.Conn
	defer context.AfterFunc(ctx, func() { _ = raw.SetReadDeadline(time.Unix(1, 0)) })()
	if a.fromProxy() {
		if err := a.readProxyHeader(); err != nil {
			return false, silent(err)
		}
	}
	for range 4 {
		first := make([]byte, 1, 4)
		if _, err := io.ReadFull(a.Conn, first); err != nil {
			return false, silent(err)
		}
		if first[0] == 0x16 && a.offersTLS() { // a TLS handshake, without asking
			if err := a.handshake(ctx, &prefixConn{Conn: a.Conn, prefix: first}, true); err != nil {
				return false, err
			}
			continue
		}
		packet, err := readPacket(a.Conn, first)
		if err != nil {
			Tell(a.Conn, wire.ProtocolError(err.Error()))
			return false, err
		}
		switch code := binary.BigEndian.Uint32(packet); {
		case code == cancelCode:
			if key, ok := parseKey(packet[4:]); ok {
				a.gate.Cancel(key, a.Forwarded)
			}
			return false, nil
		case code == sslCode && a.offersTLS():
			if _, err = a.Conn.Write([]byte{'S'}); err == nil {
				err = a.handshake(ctx, a.Conn, false)
			}
		case code == sslCode, code == gssCode:
			_, err = a.Conn.Write([]byte{'N'})
		default:
			a.packet = packet
			return true, nil
		}
		if err != nil {
			return false, err
		}
	}
	return false, errors.New("too many requests before the startup packet")
}

// silent is for a connection that says nothing at all, as health checks do: no error.
func silent(err error) error {
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// readPacket reads a packet that has no type: its length, of which the first byte was read, and its content.
func readPacket(conn net.Conn, first []byte) ([]byte, error) {
	head := first[:4]
	if _, err := io.ReadFull(conn, head[1:]); err != nil {
		return nil, fmt.Errorf("incomplete startup packet: %w", err)
	}
	n := binary.BigEndian.Uint32(head)
	if n < 8 || n > maxStartup {
		return nil, errors.New("invalid length of startup packet")
	}
	packet := make([]byte, n-4)
	if _, err := io.ReadFull(conn, packet); err != nil {
		return nil, fmt.Errorf("incomplete startup packet: %w", err)
	}
	return packet, nil
}

// prefixConn gives back what was read to look at it.
type prefixConn struct {
	net.Conn
	prefix []byte
}

// Read implements net.Conn.
func (c *prefixConn) Read(b []byte) (int, error) {
	if len(c.prefix) > 0 {
		n := copy(b, c.prefix)
		c.prefix = c.prefix[n:]
		return n, nil
	}
	return c.Conn.Read(b)
}

// CloseWrite is that of net.TCPConn.
func (c *prefixConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}

// Tell sends a client a fatal error, as far as it still listens.
func Tell(conn net.Conn, e *mtm.Error) {
	_ = conn.SetWriteDeadline(time.Now().Add(time.Second))
	_, _ = conn.Write(wire.AppendError(nil, 'E', "FATAL", e))
	Linger(conn)
}

// Linger reads a little of what the client still sends, before the connection is closed: to close it with something
// unread would reset it, and it might never see why.
func Linger(conn net.Conn) {
	if c, ok := conn.(interface{ CloseWrite() error }); !ok || c.CloseWrite() != nil {
		return
	}
	_ = conn.SetReadDeadline(time.Now().Add(200 * time.Millisecond))
	_, _ = io.CopyN(io.Discard, conn, 64<<10)
}

// startup is what a startup packet says.
type startup struct {
	version uint32
	params  [][2]string
}

func parseStartup(packet []byte) (*startup, error) {
	st := &startup{version: binary.BigEndian.Uint32(packet)}
	if major := st.version >> 16; major != 3 {
		return nil, fmt.Errorf("unsupported frontend protocol %d.%d: server supports 3.0", major, st.version&0xffff)
	}
	rest := packet[4:]
	for len(rest) > 0 && rest[0] != 0 {
		name, r, ok := wire.Cut(rest)
		value, r2, ok2 := wire.Cut(r)
		if !ok || !ok2 {
			return nil, errors.New("invalid startup packet layout: expected terminator as last byte")
		}
		st.params = append(st.params, [2]string{string(name), string(value)})
		if name := string(name); (name == "user" || name == "database" || name == "replication") && st.has(name) > 1 {
			return nil, errors.New("invalid startup packet layout: " + name + " is specified twice")
		}
		rest = r2
	}
	if !bytes.Equal(rest, []byte{0}) {
		return nil, errors.New("invalid startup packet layout: expected terminator as last byte")
	}
	return st, nil
}

// has counts the parameters of that name.
func (st *startup) has(name string) (n int) {
	for _, p := range st.params {
		if p[0] == name {
			n++
		}
	}
	return n
}

func (st *startup) get(name string) string {
	for _, p := range st.params {
		if p[0] == name {
			return p[1]
		}
	}
	return ""
}

// guarded is the packet for PostgreSQL: the client's, with the guard put up.
func (st *startup) guarded() []byte {
	b := binary.BigEndian.AppendUint32(make([]byte, 4), st.version)
	option := false
	for _, p := range st.params {
		switch {
		case p[0] == "options": // in this case only; names of settings may have any
			p[1] = strings.TrimRight(p[1], " ") + " " + guardOption
			option = true
		case pgname.Fold(p[0]) == "default_transaction_read_only", pgname.Fold(p[0]) == "mtm.gateway":
			continue
		}
		b = wire.CString(wire.CString(b, p[0]), p[1])
	}
	if !option {
		b = wire.CString(wire.CString(b, "options"), guardOption)
	}
	b = append(b, 0)
	binary.BigEndian.PutUint32(b, uint32(len(b)))
	return b
}

// plainPacket is the packet for PostgreSQL, as the client sent it.
func plainPacket(packet []byte) []byte {
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(packet)+4)), packet...)
}

// Socket is the connection beneath TLS.
func Socket(conn net.Conn) net.Conn {
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}
	if peeked, ok := conn.(*prefixConn); ok {
		return Socket(peeked.Conn)
	}
	return conn
}
