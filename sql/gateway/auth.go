package gateway

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/wire"
)

// authenticate relays what PostgreSQL and the client have to say to each other until the session is open. Nothing is
// kept of it but the key for cancel requests.
func (s *session) authenticate(ctx context.Context) error {
	relay := authRelay{session: s}
	s.back.SetDeadline(s.profile.arrival.deadline)
	defer s.back.SetDeadline(time.Time{})
	for {
		typ, size, err := s.br.Header()
		if err != nil {
			s.out.flushOut()
			if s.timedOut() {
				return s.refuseLogin(err)
			}
			return fmt.Errorf("PostgreSQL closed the connection during startup: %w", err)
		}
		msg, err := s.br.AppendTo(nil, size)
		if err != nil {
			return err
		}
		switch typ {
		case 'R':
			if err := relay.step(ctx, msg); err != nil {
				return s.refuseLogin(err)
			}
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
	}
}

func (s *session) timedOut() bool { return !time.Now().Before(s.profile.arrival.deadline) }

// refuseLogin tells the client why its authentication ends, if the cause is for it to know, and returns the cause.
func (s *session) refuseLogin(err error) error {
	if s.timedOut() {
		err = &mtm.Error{Code: mtm.CodeQueryCanceled, Msg: "canceling authentication due to timeout"}
	}
	if e, ok := errors.AsType[*mtm.Error](err); ok {
		tell(s.client, e)
	}
	return err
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

// isNear reports whether the client is on the machine of the gateway that it dialed.
func (s *session) isNear() bool { return s.profile.arrival.client.Addr.Addr().IsLoopback() }
