package gateway

import (
	"context"
	"crypto/subtle"
	"encoding/binary"
	"io"
	"net"
	"sync"
	"time"
)

// cancellation is the state of the cancel requests for a session: the client's, and those that the gateway sends itself.
//
// session.mu guards it, except for secret, which is fixed at startup, and hangUpWatch. Any goroutine may cancel.
type cancellation struct {
	secret      []byte    // of PostgreSQL's BackendKeyData
	hangUpWatch sync.Once // starts watchHangUp

	inFlight int                // requests on their way to PostgreSQL; nothing is sent meanwhile, since they could hit it
	byClient bool               // the client cancelled the current unit
	slow     bool               // the gateway cancelled it, because it held a permit for too long
	stopWait context.CancelFunc // ends the wait that PostgreSQL knows nothing of, if there is one: see abortable
}

// newUnit forgets the requests that concerned the unit before.
func (c *cancellation) newUnit() { c.byClient, c.slow = false, false }

// takeSlow reports, once, whether the gateway cancelled the unit for being slow.
func (c *cancellation) takeSlow() bool {
	slow := c.slow
	c.slow = false
	return slow
}

// interruptWait ends the wait that PostgreSQL knows nothing of, if there is one.
func (c *cancellation) interruptWait() {
	if c.stopWait != nil {
		c.stopWait()
	}
}

// awaitCancels waits until no cancel request is on its way.
func (s *session) awaitCancels() {
	s.mu.Lock()
	for s.cancel.inFlight > 0 {
		s.cond.Wait()
	}
	s.mu.Unlock()
}

// abortable gives a context for a wait that PostgreSQL knows nothing of: a cancel request ends it, and Doom. done is to be called
// after the wait.
func (s *session) abortable(ctx context.Context) (_ context.Context, done func()) {
	ctx, cancel := context.WithCancel(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cancel.stopWait = cancel
	if s.cancel.byClient || s.conflict.aborting() {
		cancel()
	}
	return ctx, func() {
		cancel()
		s.mu.Lock()
		s.cancel.stopWait = nil
		s.mu.Unlock()
	}
}

// cancelBackend has PostgreSQL cancel what this session runs, and waits until it has done so, so that it
// cannot hit what is sent later. cancellation.inFlight was raised before; it is lowered here.
func (s *session) cancelBackend() {
	defer s.cancelSent()
	if cancel := s.srv.conf.Cancel; cancel != nil && cancel(s.pid) == nil {
		return
	}
	conn, err := s.srv.dialBackend()
	if err != nil {
		return
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(cancelTimeout))
	if _, err := conn.Write(cancelRequest(s.pid, s.cancel.secret)); err != nil {
		return
	}
	_, _ = io.Copy(io.Discard, conn) // PostgreSQL hangs up when the signal is sent
}

// cancelSent: a signal that cancellation.inFlight was raised for has reached PostgreSQL.
func (s *session) cancelSent() {
	s.mu.Lock()
	s.cancel.inFlight--
	s.cond.Broadcast()
	s.mu.Unlock()
}

// cancelTimeout bounds a cancel request.
const cancelTimeout = 5 * time.Second

func cancelRequest(pid int32, secret []byte) []byte {
	b := binary.BigEndian.AppendUint32(nil, uint32(12+len(secret)))
	b = binary.BigEndian.AppendUint32(b, cancelCode)
	b = binary.BigEndian.AppendUint32(b, uint32(pid))
	return append(b, secret...)
}

// cancel is a client's cancel request. It may come for a commit that waits, which PostgreSQL knows nothing of.
func (s *Server) cancel(client net.Conn, body []byte) {
	if len(body) < 8 {
		return
	}
	pid, secret := int32(binary.BigEndian.Uint32(body)), body[4:]
	s.mu.Lock()
	sess := s.sessions[pid]
	s.mu.Unlock()
	if sess == nil || subtle.ConstantTimeCompare(sess.cancel.secret, secret) != 1 {
		s.cancelElsewhere(client, pid, secret)
		return
	}
	s.count.cancelled.Add(1)
	sess.mu.Lock()
	waiting, abort := sess.commit.awaited(), sess.cancel.stopWait
	sess.cancel.byClient = true
	if waiting.IsZero() && abort == nil || sess.commit.fills.Load() {
		sess.cancel.inFlight++
		sess.mu.Unlock()
		sess.cancelBackend()
		return
	}
	sess.mu.Unlock()
	if !waiting.IsZero() {
		s.conf.Commits.Cancel(waiting)
	}
	if abort != nil {
		abort()
	}
}
