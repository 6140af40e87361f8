package login

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"mtm/sql/gateway/internal/wire"
)

// The kinds of Authentication messages (PostgreSQL manual, "Message Formats").
const (
	authOK           = 0
	authCleartext    = 3
	authMD5          = 5
	authGSS          = 7
	authGSSContinue  = 8
	authSASL         = 10
	authSASLContinue = 11
	authSASLFinal    = 12
)

// authRequest is an Authentication message.
type authRequest struct {
	code uint32
	data []byte
}

func parseAuthRequest(msg []byte) (authRequest, error) {
	if len(msg) < 9 {
		return authRequest{}, errors.New("authentication request from PostgreSQL is malformed")
	}
	return authRequest{code: binary.BigEndian.Uint32(msg[5:]), data: msg[9:]}, nil
}

func (r authRequest) message() []byte {
	out, at := wire.Begin(nil, 'R')
	return wire.End(append(binary.BigEndian.AppendUint32(out, r.code), r.data...), at)
}

func (r authRequest) offersSCRAM() bool {
	return r.code == authSASL && slices.Contains(strings.Split(string(r.data), "\x00"), scramPlain)
}

// authRelay relays PostgreSQL's authentication requests to the client, and the client's responses back.
type authRelay struct {
	*Login
	asked bool         // PostgreSQL has asked the client for credentials
	scram *scramBridge // translates the SCRAM exchange; nil if messages pass unchanged
}

// step handles one Authentication message of PostgreSQL, including the client's response to it. An error of type *mtm.Error is meant for the
// client.
func (r *authRelay) step(ctx context.Context, msg []byte) error {
	request, err := parseAuthRequest(msg)
	if err != nil {
		return err
	}
	if request.code == authOK {
		return r.admit(ctx, msg)
	}
	if !r.asked {
		if e := r.checkMethod(request); e != nil {
			return e
		}
		r.asked = true
	}
	if msg, err = r.forClient(ctx, request); err != nil {
		return err
	}
	r.out = append(r.out, msg...)
	if err := r.flush(); err != nil || request.code == authSASLFinal {
		return err
	}
	return r.awaitAnswer(request.code)
}

// admit passes AuthenticationOk on, unless the gateway has a reason of its own to refuse the client.
func (r *authRelay) admit(ctx context.Context, msg []byte) error {
	if !r.asked {
		if e := r.unasked(); e != nil {
			return e
		}
	}
	if e := r.gate.confirmSlot(ctx, r.Login); e != nil {
		return e
	}
	r.ticket.settle()
	if e := r.gate.checkRoom(r.Login); e != nil {
		return e
	}
	r.out = append(r.out, msg...)
	return nil
}

// forClient returns the message that passes PostgreSQL's authentication request on to the client, adapted for SCRAM channel binding.
func (r *authRelay) forClient(ctx context.Context, request authRequest) (msg []byte, err error) {
	if request.offersSCRAM() {
		r.beginSCRAM(ctx)
	}
	switch {
	case r.scram == nil && request.code == authSASL:
		return withoutChannelBinding(request.message()), nil
	case r.scram == nil:
	case request.code == authSASL:
		request.data = r.scram.mechanisms()
	case request.code == authSASLContinue:
		r.scram.serverFirst(request.data)
	case request.code == authSASLFinal:
		request.data, err = r.scram.serverFinal(request.data)
	}
	return request.message(), err
}

// beginSCRAM sets up the translation of the SCRAM exchange for a client with TLS, if the client is offered channel binding or the connection to
// PostgreSQL has TLS too. If the role's keys cannot be read, the exchange passes unchanged, and may still succeed.
func (r *authRelay) beginSCRAM(ctx context.Context) {
	a := r.Login
	if _, secure := r.Backend.(*tls.Conn); a.Client.TLS == nil || a.Client.TLS.Binding == nil && !secure {
		return
	}
	keys, err := r.gate.scramKeysOf(ctx, a.who.User)
	if err != nil {
		r.gate.Log.Warn("could not read a role's SCRAM keys: its client may fail with a channel binding error", "err", err)
		return
	}
	r.scram = &scramBridge{keys: keys, binding: a.Client.TLS.Binding}
}

// awaitAnswer passes the client's response on, if one comes before PostgreSQL's next message. It must watch both connections: only the GSSAPI
// libraries know whether a GSSContinue is the last, and PostgreSQL may give up on a silent client.
func (r *authRelay) awaitAnswer(code uint32) error {
	woken, done := make(chan struct{}), make(chan error, 1)
	go func() {
		err := r.passAnswer(code)
		select {
		case <-woken:
			err = nil // PostgreSQL's next message has arrived, and takes precedence over this error
		default:
		}
		if err != nil {
			_ = r.Backend.SetReadDeadline(time.Unix(1, 0))
		}
		done <- err
	}()
	// This read only waits for PostgreSQL's next message. The caller gets any error again when it reads the header.
	_, _, _ = r.FromBackend.Header()
	close(woken)
	_ = r.Conn.SetReadDeadline(time.Unix(1, 0))
	err := <-done
	_ = r.Conn.SetReadDeadline(r.deadline)
	return err
}

// passAnswer waits for the client's answer to a request, and sends it to PostgreSQL.
func (r *authRelay) passAnswer(code uint32) error {
	typ, size, err := r.FromClient.Header()
	switch {
	case err != nil:
		return wire.ErrLeft
	case typ != 'p' && code == authGSSContinue:
		return nil // the client has finished the GSSAPI exchange, and this message belongs to the session
	case typ != 'p' || size > maxPassword:
		return wire.ProtocolError(fmt.Sprintf("expected password response, got message type %d", typ))
	}
	answer, err := r.FromClient.AppendTo(nil, size)
	if err != nil {
		return wire.ErrLeft
	}
	if r.scram != nil {
		translate := r.scram.clientFinal
		if code == authSASL {
			translate = r.scram.clientFirst
		}
		body, e := translate(answer[5:])
		if e != nil {
			return e
		}
		out, at := wire.Begin(nil, 'p')
		answer = wire.End(append(out, body...), at)
	}
	_, err = r.Backend.Write(answer)
	return err
}
