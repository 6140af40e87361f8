package gateway

import (
	"context"
	"time"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/session"
	"mtm/sql/gateway/internal/wire"
)

// Readers is notified when sessions begin and cease to use PostgreSQL. While no session uses this node, other nodes may report a commit to their
// clients without waiting for its COMMIT PREPARED here, which saves a round trip. The next reader must then wait for it.
type Readers interface {
	// Enter registers a session that is about to read, and reports whether commits that other nodes have reported to their clients are not yet
	// visible on this node. Until Leave is called, new commits wait for this node's COMMIT PREPARED before they are reported. Neither method blocks.
	Enter() (lags bool)
	Leave()
	// CatchUp waits until this node has run COMMIT PREPARED for all commits that other nodes have reported to their clients, so that a reader sees
	// them. The caller must be registered as a reader (Enter).
	CatchUp(ctx context.Context) error
}

// read notifies s.conf.Readers that a session is about to read, and waits until all commits that other nodes have reported to their clients are visible on
// this node. It is for logins and replication connections; ordinary sessions do so for each request. The caller must call done even after an error.
func (s *Server) read(ctx context.Context) (done func(), err error) {
	if s.conf.Readers.Enter() {
		err = s.conf.Readers.CatchUp(ctx)
	}
	return s.conf.Readers.Leave, err
}

// authenticate authenticates the client. A login trigger may read tables, so a login to a replicated database, unless it is an operator's, first
// waits until the commits that other nodes have reported to their clients are visible here.
func (s *Server) authenticate(ctx context.Context, l *login.Login) error {
	if l.Mode == login.Replicated && !l.ClaimsAdmin && !s.refuses() {
		done, err := s.read(ctx)
		defer done()
		if e := wire.AsError(err); e != nil && !s.refuses() {
			login.Tell(l.Conn, e)
			return e
		}
	}
	return l.Authenticate(ctx)
}

// reading says whether a session is registered as a reader. While a node has readers, other nodes wait until a commit is visible there before they
// report it to their client. A session is registered from the first byte of a request until it is idle again, because a request may take many
// snapshots. driver.mu guards the fields.
type reading struct {
	entered bool
	// lags is set if, when the session's request began, this node had yet to run COMMIT PREPARED for transactions that other nodes had reported as
	// committed. It is cleared once the node is known to have caught up.
	lags bool
}

// startReading tells the node, before each input of the client, that the session may read, unless it has done so already. Other nodes wait until a
// commit is visible here before they report it to their client only while this node has such a reader.
func (d *driver) startReading() {
	if r := &d.reading; !r.entered {
		r.entered, r.lags = true, d.srv.conf.Readers.Enter()
	}
}

func (d *driver) stopReading() {
	if d.reading.entered {
		d.reading.entered = false
		d.srv.conf.Readers.Leave()
	}
}

// briefWait is how long operators, and queries about the cluster's state, wait for the node's lease or for it to catch up. They must get through
// while the node is in trouble.
const briefWait = time.Second

// admit checks, before a statement runs, that the node has its read lease: a majority's short-lived assurance that the others are not committing
// without it. An administrator's session is exempt. leased means that the lease must be checked again when the answer is sent, because it may expire
// meanwhile, and the answer be stale.
func (d *driver) admit(ctx context.Context, c session.Admit) (leased bool, err error) {
	commits := d.db.conf.Commits
	if c.Brief {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, briefWait)
		defer cancel()
	}
	if e := d.quarantines(); e != nil {
		return false, e
	}
	if e := d.admitOnFullDisk(ctx, c); e != nil {
		return false, e
	}
	if (c.Lease || c.Snapshot) && !d.features.admin.Load() {
		err = commits.Admit(ctx, c.Write)
		leased = c.Lease && err == nil
	}
	if leased {
		d.mayNotify()
	}
	if c.DDL && err == nil {
		commits.Warm(ctx)
	}
	return leased, err
}

var errLags = &mtm.Error{Code: mtm.CodeWarning, Msg: "this node has not finished the latest commits of other nodes, so they may be missing"}

// catchUp waits until all commits that other nodes have reported to their clients are visible on this node. An operator's session, or a request that
// reads no table (c.Optional), waits only for briefWait, and then continues with a warning.
func (d *driver) catchUp(ctx context.Context, c session.CatchUp) error {
	limited, lenient := ctx, c.Optional || d.features.admin.Load()
	if lenient {
		var cancel context.CancelFunc
		limited, cancel = context.WithTimeout(ctx, briefWait)
		defer cancel()
	}
	switch err := d.srv.conf.Readers.CatchUp(limited); {
	case err == nil:
		d.input(bystander, func(*session.Session) { d.reading.lags = false })
	case !lenient || ctx.Err() != nil:
		return err
	case limited.Err() != nil:
		// The brief wait for other nodes' commits to become visible has timed out, so the client is warned of stale data. If the wait fails for
		// another reason, the node is not online, where fresh data is not promised anyway, and there is no warning.
		jobConn{d}.Warn(errLags)
	}
	return nil
}
