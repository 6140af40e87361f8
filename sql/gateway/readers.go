package gateway

import (
	"context"
	"errors"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/session"
	"mtm/sql/gateway/internal/wire"
)

// Readers is told when sessions use PostgreSQL. A node that none uses may lag behind acknowledged commits.
type Readers interface {
	// Enter reports whether the node lags. It falls no further behind until Leave. Neither blocks.
	Enter() (lags bool)
	Leave()
	// CatchUp, between them, returns when the node lags no more.
	CatchUp(ctx context.Context) error
}

// SetReaders must be called before Run.
func (s *Server) SetReaders(r Readers) { s.readers = r }

// read is Enter and CatchUp, for what has no driver. done follows an error too.
func (s *Server) read(ctx context.Context) (done func(), err error) {
	if s.readers == nil {
		return func() {}, nil
	}
	if s.readers.Enter() {
		err = s.readers.CatchUp(ctx)
	}
	return s.readers.Leave, err
}

// authenticate counts as reading, since a login trigger may.
func (s *Server) authenticate(ctx context.Context, l *login.Login) error {
	if l.Mode == login.Replicated && !l.ClaimsAdmin && !s.refuses() {
		done, err := s.read(ctx)
		defer done()
		if e := wire.AsError(err); e != nil && !s.refuses() {
			login.Tell(l.Conn, e)
			return e
		}
	}
	return l.Authenticate(ctx, s.refuses)
}

// reading is a session's state as a reader. It is one from the first byte of a request until it is at rest, since a request may take
// many snapshots. It belongs to driver.mu.
type reading struct {
	entered bool
	lags    bool       // the node did when it entered, and it has not waited yet
	stale   *mtm.Error // it went on without the node having caught up, so its transaction may have too old a snapshot
}

// startReading precedes each input of the client.
func (d *driver) startReading() {
	if r := &d.reading; d.srv.readers != nil && !r.entered {
		r.entered, r.lags = true, d.srv.readers.Enter()
	}
}

func (d *driver) stopReading(inBlock bool) {
	if d.reading.entered {
		d.reading.entered = false
		d.srv.readers.Leave()
	}
	if !inBlock {
		d.reading.stale = nil
	}
}

// briefWait is how long operators and questions about the cluster wait: they must get through while the node is in trouble.
const briefWait = time.Second

var errStale = &mtm.Error{
	Code: mtm.CodeCannotConnect, Msg: "this transaction may not see the latest commits of other nodes",
	Detail: "It began to read while this node was finishing them.", Hint: "Roll it back, and try again.",
}

// catchUp precedes a call, and may refuse it. mu is held, and released meanwhile.
func (d *driver) catchUp(ctx context.Context, c session.Call) *mtm.Error {
	r, admin := &d.reading, d.features.admin.Load()
	a, _ := c.(session.Admit)
	if a.CatchUp == session.NoWait || !r.lags {
		if _, commits := c.(session.Permit); commits || a.Lease {
			return r.stale
		}
		return nil
	}
	if admin || a.CatchUp == session.BriefWait {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, briefWait)
		defer cancel()
	}
	var err error
	d.unlocked(func() { err = d.srv.readers.CatchUp(ctx) })
	switch r.lags = false; {
	case err == nil:
		return r.stale
	case !admin:
		r.stale = errStale
	case errors.Is(err, context.DeadlineExceeded):
		d.session.Jobs().Warn(errStale)
		return nil
	case ctx.Err() == nil: // the node is not online, and an operator knows that it lags
		return nil
	}
	return wire.AsError(err)
}
