package gateway

import (
	"cmp"
	"context"
	"time"

	"mtm/internal/mtm"
	"mtm/internal/process/contain"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/feature/winner"
	"mtm/sql/gateway/internal/patience"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/session"
	"mtm/sql/gateway/internal/wire"
)

// mayCall reports whether the current goroutine, whose job is r, may itself make the blocking call c. That saves starting a worker goroutine, but
// leaves its socket unread meanwhile. So the client's reader makes only calls that usually return at once. PostgreSQL's reader may wait for the
// outcome of a commit while no answer is due: even if the connection broke, the session would have to wait for that outcome.
func (d *driver) mayCall(r role, c session.Call) bool {
	switch c.(type) {
	case session.Admit, session.Inspect, session.Permit:
		return r == worker || r == clientReader
	case session.Report, session.Outcome:
		return r == worker || r == backendReader && !d.session.View().Runs
	}
	return r == worker
}

// call performs c, an operation that the session's state machine has requested because it may block (such as waiting for the outcome of a commit),
// and passes the result back to the state machine. The caller holds mu, which is released during the call.
func (d *driver) call(c session.Call) {
	if d.wrecked {
		return
	}
	ctx := d.ctx
	if session.Interruptible(c) {
		var stop context.CancelFunc
		ctx, stop = context.WithCancel(ctx)
		defer stop()
		d.stopWait = stop
		d.syncWithSession()
	}
	var r session.Result
	d.workers++
	d.commit.begin(c)
	d.guarded(func() {
		d.unlocked(func() {
			if callsProtocol(c) {
				contain.Critical(func() { r = d.perform(ctx, c) })
			} else {
				r = d.perform(ctx, c)
			}
		})
	})
	d.commit.end(c, r)
	d.workers--
	if d.stopWait = nil; !d.wrecked {
		d.session.Return(r)
	}
}

func (d *driver) perform(ctx context.Context, call session.Call) (r session.Result) {
	srv, db, commits := d.srv, d.db, d.db.conf.Commits
	var err error
	switch c := call.(type) {
	case session.Admit:
		d.features.refresh()
		r.OK, err = d.admit(ctx, c)
		if c.Catalog && err == nil {
			db.catalog.Current()
		}
	case session.CatchUp:
		err = d.catchUp(ctx, c)
	case session.Inspect:
		d.features.refresh()
		r.Outdated = db.catalog.RequireSchema()
		if c.DDL {
			r.Events = db.catalog.Events()
		} else {
			db.catalog.Current()
		}
	case session.Settle:
		db.catalog.Settle()
	case session.ReadTemporary:
		r.Private = db.catalog.Private(c.Schema)
	case session.Audit:
		r.OK, err = db.conf.Audit(ctx, c.XID)
	case session.LargeObjects:
		r.Parts, err = db.conf.LargeObjects.LargeObjects(ctx, c.XID)
	case session.NextPart:
		r.Value, err = c.Of(ctx)
	case session.CheckCursors:
		r.Err = db.catalog.CheckHeldCursors(c.Answer)
	case session.CopyProcedures:
		r.Hooks, err = c.For.Hook(context.WithoutCancel(ctx), db.lookups)
	case session.BeginCall:
		r.Call, err = srv.callSlots.Begin(context.WithoutCancel(ctx), d.login.Key.PID, db.signals)
		d.features.call = r.Call
	case session.Permit:
		r.GID, err = d.permit(ctx, c)
		d.features.refresh()
		d.features.drawn.Note(db.conf.Writer())
	case session.Report:
		if db.catalog.Learn(c.Lessons); c.Before != nil {
			r.Err = c.Before()
		}
		commits.Prepared(c.GID, c.Err, c.Unknown)
	case session.Held:
		commits.Held(c.GID, c.XID, func(o api.Order) { d.input(bystander, func(s *session.Session) { s.Order(c.GID, o) }) })
	case session.Obeyed:
		commits.Obeyed(c.GID, c.Order)
	case session.Gone:
		d.notifier.gone = c.GID
		commits.Gone(c.GID, c.XID, c.RolledBack)
	case session.Outcome:
		if r.Err = commits.Wait(ctx, c.GID); r.Err == nil {
			srv.commitTime.Store(int64(srv.pace().After(time.Since(c.Since))))
		}
		d.decided(c.GID, r.Err)
	case session.AwaitTurn:
		r.Err = awaitTurn(ctx, jobConn{d}, c)
	case session.Pause:
		if time.Sleep(c.For); c.Refill {
			db.conf.Numbers.Refill(context.Background())
		}
	case session.AwaitWinner:
		r.OK, r.Err = srv.winners.Wait(ctx, jobConn{d}, d.login.Key.PID, winner.Loss{Err: c.Lost, Waited: c.Waited, Passed: c.Passed})
	case session.Tell:
		db.tell(ctx, c.Draws)
	case session.Run:
		r.Err = c.Job(ctx, jobConn{d})
	}
	if err != nil {
		r.Err = wire.AsError(err)
	}
	return r
}

// permit asks for the right to prepare the session's transaction.
func (d *driver) permit(ctx context.Context, c session.Permit) (mtm.GID, error) {
	if e := d.quarantinesCommit(); e != nil {
		return mtm.GID{}, e
	}
	commits := d.db.conf.Commits
	if c.Order != nil {
		return commits.PermitOrder(ctx, c.Age, *c.Order)
	}
	return commits.Permit(ctx, c.Age)
}

// jobConn implements plan.Conn.
type jobConn struct{ d *driver }

// request lets a job (gateway code that runs as part of a client's request) use the client's session, for example to run a query or to commit. give
// submits the operation to the session's state machine, and request waits for its result.
func (c jobConn) request(give func(session.Jobs)) (string, *mtm.Error) {
	d := c.d
	d.mu.Lock()
	defer d.mu.Unlock()
	var r session.Result
	d.guarded(func() {
		if d.wrecked {
			return
		}
		jobs, answered := d.session.Jobs(), false
		give(jobs)
		for d.carryOut(worker); !d.wrecked; d.changed.Wait() {
			if r, answered = jobs.Answer(); answered {
				return
			}
		}
	})
	if d.wrecked {
		return "", errInternal
	}
	return r.Value, r.Err
}

func (c jobConn) Ask(steps ...plan.Step) (string, *mtm.Error) {
	return c.request(func(j session.Jobs) { j.Ask(steps) })
}

func (c jobConn) Probe(steps ...plan.Step) (string, *mtm.Error) {
	return c.request(func(j session.Jobs) { j.Probe(steps) })
}

func (c jobConn) Commit(r plan.Request) *mtm.Error {
	_, e := c.request(func(j session.Jobs) { j.Commit(r) })
	return e
}

func (c jobConn) Rollback() { _, _ = c.request(session.Jobs.Rollback) }

func (c jobConn) Restart() *mtm.Error {
	_, e := c.request(session.Jobs.Restart)
	return e
}

func (c jobConn) Warn(e *mtm.Error) { c.d.input(worker, func(s *session.Session) { s.Jobs().Warn(e) }) }

func (c jobConn) State() plan.State {
	c.d.mu.Lock()
	defer c.d.mu.Unlock()
	return c.d.session.Jobs().State()
}

func (c jobConn) Await(ctx context.Context, w plan.Wait) *mtm.Error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	c.d.input(worker, func(s *session.Session) {
		s.Jobs().BeginWait()
		c.d.stopWait = func() { stop(nil) }
	})
	if c.d.isWrecked() {
		return errInternal
	}
	e := patience.Checking(ctx, w, stop)
	if ctx.Err() != nil {
		e = wire.AsError(context.Cause(ctx))
	}
	c.d.input(worker, func(s *session.Session) {
		c.d.stopWait, e = nil, cmp.Or(s.Jobs().EndWait(), e)
	})
	if c.d.isWrecked() {
		return errInternal
	}
	return e
}
