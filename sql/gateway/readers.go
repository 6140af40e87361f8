package gateway

import (
	"context"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/session"
	"mtm/sql/gateway/internal/wire"
)

// Readers is notified when sessions begin and cease to use PostgreSQL. A node that no session uses may lag behind acknowledged commits.
type Readers interface {
	// Enter registers a session that is about to read, and reports whether this node has yet to finish commits that other nodes have acknowledged.
	// The node falls no further behind until Leave is called. Neither method blocks.
	Enter() (lags bool)
	Leave()
	// CatchUp waits until this node has finished the commits that other nodes have acknowledged, so that a reader sees them. It is called between
	// Enter and Leave.
	CatchUp(ctx context.Context) error
}

// SetReaders sets the registry that sessions notify before they read, so that the node first finishes the acknowledged commits of other nodes. It
// must be called before Run.
func (s *Server) SetReaders(r Readers) { s.readers = r }

// read registers a reader, and waits until the node has finished the acknowledged commits of other nodes. It is for logins and replication
// connections; ordinary sessions register for each request. The caller must call done even after an error.
func (s *Server) read(ctx context.Context) (done func(), err error) {
	if s.readers == nil {
		return func() {}, nil
	}
	if s.readers.Enter() {
		err = s.readers.CatchUp(ctx)
	}
	return s.readers.Leave, err
}

// authenticate authenticates the client. A login trigger may read tables, so an ordinary login to a replicated database first waits for a
// lagging node.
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

// reading says whether a session is registered as a reader, which keeps the node from falling behind the acknowledged commits of other
// nodes. A session is registered from the first byte of a request until it is idle again, because a request may take many snapshots.
// driver.mu guards the fields.
type reading struct {
	entered bool
	// lags is set if the node had unfinished commits of other nodes when the session's request began, and is not known to have finished them since.
	lags bool
}

// startReading registers the session as a reader, unless it is one already, so that the node falls no further behind the acknowledged commits of
// other nodes. It is called before each input of the client.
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

// briefWait is how long operators, and queries about the cluster's state, wait for the node's lease or for it to catch up. They must get through
// while the node is in trouble.
const briefWait = time.Second

// admit checks that the node has its read lease before a statement runs, unless the session is an operator's. leased means that the lease must
// be checked again when the answer is sent.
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

// catchUp waits until the node has finished the acknowledged commits of other nodes. An operator's session, or a request that reads no table
// (c.Optional), waits only for briefWait, and then continues with a warning.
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
	case limited.Err() != nil:
		// The client is warned of stale data only after a timeout. Any other error means that the node is not online, and promises no fresh data.
		jobConn{d}.Warn(errLags)
	}
	return nil
}
