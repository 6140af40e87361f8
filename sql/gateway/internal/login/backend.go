package login

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"time"

	"mtm/internal/mtm"

	"mtm/internal/network/socket"
)

// connectBackend opens a client's connection to PostgreSQL, by TLS if that is configured or needed.
func (g *Gate) connectBackend(ctx context.Context, a *Login) (net.Conn, error) {
	conn, err := g.Dial()
	if err != nil {
		return nil, err
	}
	conf := withoutCertificate(g.BackendTLS)
	if conf == nil && a.access.BackendTLS != nil && g.needsTLS(ctx, a.who, conn) {
		conf = withoutCertificate(a.access.BackendTLS)
	}
	if conf == nil {
		return conn, nil
	}
	_ = conn.SetDeadline(a.deadline)
	answer := []byte{0}
	if _, err = conn.Write(binary.BigEndian.AppendUint32([]byte{0, 0, 0, 8}, sslCode)); err == nil {
		_, err = io.ReadFull(conn, answer)
	}
	if err == nil && answer[0] != 'S' {
		err = errors.New("the server does not support TLS, but TLS is required")
	}
	secure := tls.Client(conn, conf)
	if err == nil {
		err = secure.HandshakeContext(ctx)
	}
	if err != nil {
		_ = conn.Close()
		return nil, err
	}
	_ = conn.SetDeadline(time.Time{})
	return secure, nil
}

// needsTLS reports whether PostgreSQL's pg_hba.conf refuses who on the unencrypted connection plain, but may admit who with TLS. If the file
// cannot be read, needsTLS returns false, and the client gets PostgreSQL's own, more informative answer.
func (g *Gate) needsTLS(ctx context.Context, who Identity, plain net.Conn) bool {
	needed, _ := g.onlyWithTLS(ctx, who, localAddress(plain))
	return needed
}

// onlyWithTLS reports whether pg_hba.conf refuses who from address without TLS, but may admit who with it.
func (g *Gate) onlyWithTLS(ctx context.Context, who Identity, address string) (bool, error) {
	without, err := g.backendRules(ctx, who, address, false)
	if err != nil || mayAdmit(without) {
		return false, err
	}
	with, err := g.backendRules(ctx, who, address, true)
	return err == nil && mayAdmit(with), err
}

// mayAdmit reports whether a connection can be admitted, given the pg_hba.conf rules that may apply to it. Lines with errors are not in force.
func mayAdmit(rules []hbaRule) bool {
	rules = slices.DeleteFunc(rules, func(r hbaRule) bool { return r.Method == "" || r.Method == "reject" && !r.Certain })
	return len(rules) > 0 && rules[0].Method != "reject"
}

// dialTimeout is the timeout for connecting to PostgreSQL, and for sending it a cancel request.
const dialTimeout = 5 * time.Second

// Dial opens a plain connection to PostgreSQL.
func (g *Gate) Dial() (net.Conn, error) {
	network := "tcp"
	if strings.HasPrefix(g.Backend, "/") {
		network = "unix"
	}
	conn, err := net.DialTimeout(network, g.Backend, dialTimeout)
	if err != nil {
		return nil, err
	}
	return socket.Wrap(conn), nil
}

// SendCancel sends PostgreSQL a cancel request, and waits until it has signalled the session.
func (g *Gate) SendCancel(key Key) {
	conn, err := g.Dial()
	if err != nil {
		return
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(dialTimeout))
	if _, err := conn.Write(key.CancelRequest()); err == nil {
		_, _ = io.Copy(io.Discard, conn) // PostgreSQL hangs up when the signal is sent
	}
}

func errNoBackend(cause error) *mtm.Error {
	return &mtm.Error{Code: mtm.CodeCannotConnect, Msg: "could not connect to PostgreSQL", Detail: cause.Error(), Hint: "Connect to another node, and see mtmctl status."}
}
