package gateway

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"slices"
	"time"
)

// connectBackend opens a client's connection to PostgreSQL, by TLS if that is configured or needed.
func (s *Server) connectBackend(ctx context.Context, a *arrival) (net.Conn, error) {
	conn, err := s.dialBackend()
	if err != nil {
		return nil, err
	}
	conf := s.conf.BackendTLS
	if conf == nil && a.access.BackendTLS != nil && s.needsTLS(ctx, a.who, conn) {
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

// needsTLS reports whether PostgreSQL's pg_hba.conf refuses that login on the connection plain, and may admit it with TLS. If the file
// cannot be read, PostgreSQL's own answer to the client will say more.
func (s *Server) needsTLS(ctx context.Context, who login, plain net.Conn) bool {
	if s.own == nil {
		return false
	}
	without, err := s.backendRules(ctx, who, plain, false)
	if err != nil || mayAdmit(without) {
		return false
	}
	with, err := s.backendRules(ctx, who, plain, true)
	return err == nil && mayAdmit(with)
}

// mayAdmit reports whether a connection to which these rules may apply can get in. Lines with errors are not in force.
func mayAdmit(rules []hbaRule) bool {
	rules = slices.DeleteFunc(rules, func(r hbaRule) bool { return r.Method == "" || r.Method == "reject" && !r.Certain })
	return len(rules) > 0 && rules[0].Method != "reject"
}
