package gateway

import (
	"context"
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
	lags    bool // the node did when it entered, and is not known to have caught up
}

// startReading precedes each input of the client.
func (d *driver) startReading() {
	if r := &d.reading; d.srv.readers != nil && !r.entered {
		r.entered, r.lags = true, d.srv.readers.Enter()
	}
}

func (d *driver) stopReading() {
	if d.reading.entered {
		d.reading.entered = false
		d.srv.readers.Leave()
	}
}

// briefWait is how long operators and questions about the cluster wait: they must get through while the node is in trouble.
const briefWait = time.Second

// admit asks for the lease, unless the session is an operator's. leased: the answer needs one too.
func (d *driver) admit(ctx context.Context, c session.Admit) (leased bool, err error) {
	commits := d.db.conf.Commits
	if c.Brief {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, briefWait)
		defer cancel()
	}
	if (c.Lease || c.Snapshot) && !d.features.admin.Load() {
		err = commits.Admit(ctx, c.Write)
		leased = c.Lease && err == nil
	}
	if warmer, is := commits.(Warmer); is && c.DDL && err == nil {
		warmer.Warm(ctx)
	}
	return leased, err
}

var errLags = &mtm.Error{Code: "01000", Msg: "this node has not finished the latest commits of other nodes, so they may be missing"}

// catchUp performs that call.
func (d *driver) catchUp(ctx context.Context, c session.CatchUp) error {
	limited, lenient := ctx, c.Optional || d.features.admin.Load()
	if lenient {
		var cancel context.CancelFunc
		limited, cancel = context.WithTimeout(ctx, briefWait)
		defer cancel()
	}
	switch err := d.srv.readers.CatchUp(limited); {
	case err == nil:
		d.input(bystander, func(*session.Session) { d.reading.lags = false })
	case !lenient || ctx.Err() != nil:
		return err
	case limited.Err() != nil: // else the node is not online, and promises nothing
		jobConn{d}.Warn(errLags)
	}
	return nil
}
