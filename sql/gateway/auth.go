package gateway

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"time"

	"mtm/sql/gateway/internal/wire"
)

// The kinds of Authentication messages that matter here.
const (
	authOK        = 0
	authSASL      = 10
	authSASLFinal = 12
	scramPlus     = "SCRAM-SHA-256-PLUS"
)

// authenticate relays what PostgreSQL and the client have to say to each other until the session is open. Nothing is
// kept of it but the key for cancel requests.
func (s *session) authenticate(timeout time.Duration) error {
	asked := false
	s.back.SetDeadline(time.Now().Add(timeout))
	defer s.back.SetDeadline(time.Time{})
	for {
		typ, size, err := s.br.Header()
		if err != nil {
			s.out.flushOut()
			return fmt.Errorf("PostgreSQL closed the connection during startup: %w", err)
		}
		msg, err := s.br.AppendTo(nil, size)
		if err != nil {
			return err
		}
		switch typ {
		case 'R':
			if len(msg) < 9 {
				return errors.New("authentication request from PostgreSQL is malformed")
			}
			err = s.authStep(msg, &asked)
		case 'K':
			if len(msg) < 9 {
				return errors.New("cancel key from PostgreSQL is malformed")
			}
			s.pid, s.cancel.secret = int32(binary.BigEndian.Uint32(msg[5:])), bytes.Clone(msg[9:])
			s.out.emit(msg)
		case 'S':
			s.startParameter(msg)
		case 'Z':
			s.out.emit(msg)
			s.out.flushOut()
			return s.out.err()
		case 'E':
			s.out.emit(msg)
			s.out.flushOut()
			return wire.ParseError(msg[5:])
		default: // N, v
			s.out.emit(msg)
			if typ == 'v' {
				s.out.flushOut()
			}
		}
		if err != nil {
			return err
		}
	}
}

// startParameter is parameter, during startup: the guard shows as what the client asked for, or
// as a node that does not serve.
func (s *session) startParameter(msg []byte) {
	switch name, _, _ := wire.Cut(msg[5:]); {
	case !s.profile.replicated():
		s.out.emit(msg)
		return
	case string(name) == "default_transaction_read_only":
		s.parameter(msg)
		value := "off"
		if s.readOnly.current || s.profile.admin == adminNone && s.srv.conf.Commits.Refused() != nil {
			value = "on" // drivers that look for a node to write on go elsewhere
		}
		s.out.emit(wire.AppendParameter(nil, string(name), value))
		return
	}
	s.parameter(msg)
}

// authStep passes one request on, and its answer back if it wants one.
func (s *session) authStep(msg []byte, asked *bool) error {
	code := binary.BigEndian.Uint32(msg[5:])
	switch code {
	case authOK:
		if !*asked {
			if e := s.profile.unasked(); e != nil {
				tell(s.client, e)
				return e
			}
		}
		s.out.emit(msg)
		return nil
	case authSASL:
		msg = withoutChannelBinding(msg)
	}
	*asked = true
	s.out.emit(msg)
	s.out.flushOut()
	if code == authSASLFinal {
		return nil
	}
	typ, size, err := s.cr.Header()
	if err != nil {
		return errGone
	}
	if typ != 'p' || size > maxPassword {
		e := wire.ProtocolError(fmt.Sprintf("expected password response, got message type %d", typ))
		tell(s.client, e)
		return e
	}
	answer, err := s.cr.AppendTo(nil, size)
	if err != nil {
		return errGone
	}
	_, err = s.back.Write(answer)
	return err
}

// withoutChannelBinding takes SCRAM-SHA-256-PLUS off the list: it would bind to the wrong certificate.
func withoutChannelBinding(msg []byte) []byte {
	out, at := wire.Begin(nil, 'R')
	out = append(out, msg[5:9]...)
	rest := msg[9:]
	for len(rest) > 0 && rest[0] != 0 {
		name, r, ok := wire.Cut(rest)
		if !ok {
			break
		}
		if string(name) != scramPlus {
			out = wire.CString(out, string(name))
		}
		rest = r
	}
	return wire.End(append(out, 0), at)
}

// isNear reports whether the client is on this machine.
func (s *session) isNear() bool {
	if f, ok := s.client.(*Forwarded); ok {
		return f.Near
	}
	addr, ok := s.client.RemoteAddr().(*net.TCPAddr)
	return ok && addr.IP.IsLoopback()
}
