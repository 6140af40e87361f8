package login

import (
	"context"
	"errors"
	"fmt"
	"time"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
)

// Authenticate opens the session in PostgreSQL, and relays what that and the client have to say to each other. It keeps the first
// ReadyForQuery back for Open.
func (a *Login) Authenticate(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() { _ = a.Backend.Close() })()
	_ = a.Backend.SetDeadline(a.deadline)
	if _, err := a.Backend.Write(a.hello); err != nil {
		return err
	}
	for relay := (authRelay{Login: a}); ; {
		typ, size, err := a.FromBackend.Header()
		if err != nil {
			if _ = a.flush(); a.timedOut() {
				return a.refuseLogin(err)
			}
			return fmt.Errorf("PostgreSQL closed the connection during startup: %w", err)
		}
		msg, err := a.FromBackend.AppendTo(nil, size)
		if err != nil {
			return err
		}
		switch typ {
		case 'R':
			if err := relay.step(ctx, msg); err != nil {
				return a.refuseLogin(err)
			}
			continue
		case 'K':
			a.Key, _ = parseKey(msg[5:])
		case 'S':
			msg = a.parameter(msg)
		}
		switch a.out = append(a.out, msg...); typ {
		case 'Z':
			return nil
		case 'E':
			return a.passRefusal(wire.ParseError(msg[5:]))
		case 'v':
			_ = a.flush()
		}
	}
}

// passRefusal tells the client why PostgreSQL has refused it. A node that is behind cannot know that a database does not exist. It leaves
// out AuthenticationOk then, after which libpq would try no other host.
func (a *Login) passRefusal(e *mtm.Error) error {
	if e.Code == codeNoDatabase {
		if why := a.gate.Behind(); why != nil {
			return a.refuseLogin(&mtm.Error{Code: mtm.CodeCannotConnect, Msg: why.Msg, Detail: "It does not have that database, but the cluster may.", Hint: why.Hint})
		}
	}
	_ = a.flush()
	return e
}

const codeNoDatabase = "3D000"

// Open tells the client that its session is open.
func (a *Login) Open() error {
	err := a.flush()
	_, _ = a.Conn.SetDeadline(time.Time{}), a.Backend.SetDeadline(time.Time{})
	a.out, a.packet, a.hello, a.values = nil, nil, nil, nil
	return err
}

func (a *Login) flush() error {
	if len(a.out) == 0 {
		return nil
	}
	_, err := a.Conn.Write(a.out)
	a.out = a.out[:0]
	return err
}

// parameter notes a ParameterStatus, and gives it as the client is to see it: the guard shows as what the client has asked for.
func (a *Login) parameter(msg []byte) []byte {
	name, rest, _ := wire.Cut(msg[5:])
	value, _, _ := wire.Cut(rest)
	if a.Settings.Set(string(name), string(value)); a.Mode != Replicated || string(name) != plan.Guard {
		return msg
	}
	return wire.AppendParameter(nil, plan.Guard, plan.OnOff(a.Defaults.ReadOnly))
}

func (a *Login) timedOut() bool { return !time.Now().Before(a.deadline) }

// refuseLogin tells the client why its authentication ends, if the cause is for it to know, and returns the cause.
func (a *Login) refuseLogin(err error) error {
	if a.timedOut() {
		err = &mtm.Error{Code: mtm.CodeQueryCanceled, Msg: "canceling authentication due to timeout"}
	}
	if e, ok := errors.AsType[*mtm.Error](err); ok {
		Tell(a.Conn, e)
	}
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

// isNear reports whether the client is on the machine of the gateway that it dialed.
func (a *Login) isNear() bool { return a.Client.Addr.Addr().IsLoopback() }
