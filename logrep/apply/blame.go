package apply

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/pg/selfcheck"
	"mtm/internal/process/logkey"
	"mtm/logrep"
	"mtm/logrep/internal/executor"
	"mtm/logrep/internal/lockwait"
)

// This file keeps a user's code from getting this node excluded, whether that code fails or takes long.

const (
	// verdictAge is for how long the result of a check stands for the same suspicion, so that a burst of failures opens one session.
	verdictAge = 100 * time.Millisecond
	// noticeableCode is how long an apply that runs a user's code must take to explain a late vote.
	noticeableCode = 20 * time.Millisecond
	// cancelGrace is how long a user's code may go on after its statement was first cancelled.
	cancelGrace = 500 * time.Millisecond
)

// lastCheck is the latest check of this node. Its mutex lets one run at a time.
type lastCheck struct {
	sync.Mutex
	database  mtm.DatabaseID
	suspicion selfcheck.Suspicion
	ended     time.Time
	fault     error
}

// refusal is the error with which this node votes against job.
func (a *Applier) refusal(ctx context.Context, job *applyJob, err error) *mtm.Error {
	e, unproven := executor.Refusal(a.cfg.Node, &job.Job, err, func(s selfcheck.Suspicion) bool { return a.confirm(ctx, job.Payload.Database, s) })
	if unproven && !job.Payload.Has(mtm.PayloadEarly) { // no other node reports it; an early payload is tried again
		a.cfg.Retrying(taskUserCode, cmp.Or(job.InUserCode(err), err))
	}
	return e
}

// confirm reports whether this node has the fault that it is suspected of.
func (a *Applier) confirm(ctx context.Context, database mtm.DatabaseID, s selfcheck.Suspicion) bool {
	ctx, cancel := context.WithTimeout(ctx, selfcheck.Limit) // with the wait for other checks
	defer cancel()
	c := &a.checked
	c.Lock()
	defer c.Unlock()
	if c.database != database || c.suspicion != s || time.Since(c.ended) > verdictAge {
		c.fault = s.Check(ctx, func(ctx context.Context) (*pgconn.PgConn, error) {
			return a.cfg.In(database).Connect(ctx, pgpool.SelfCheck, nil)
		})
		if c.database, c.suspicion, c.ended = database, s, time.Now(); ctx.Err() != nil {
			c.ended = time.Time{} // it may have spent its time waiting for another check, so it says nothing for the next
		}
		a.cfg.Log.Debug("checked this node after a failed apply", logkey.Err, c.fault)
	}
	return c.fault != nil && !errors.Is(c.fault, logrep.ErrNoDatabase)
}

// longInUserCode reports whether a running job may have spent noticeable time in a user's code. DDL has an allowance of its own. The caller holds a.mu.
func (j *applyJob) longInUserCode() bool {
	return j.RunsUserCode() && !j.Defines() && time.Since(j.started) >= noticeableCode
}

// InUserCode reports whether a user's code may have delayed a vote of this node since the last call.
func (a *Applier) InUserCode() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	delayed := a.codeDelayed
	a.codeDelayed = false
	for _, job := range a.running {
		delayed = delayed || job.longInUserCode()
	}
	return delayed
}

// interrupter stops the statements of one cancelled job. Only one goroutine uses it.
type interrupter struct{ since time.Time }

// interrupt cancels the statement of backend pid. A user's code can catch that, and later commits wait for the job, so its session then ends.
func (i *interrupter) interrupt(ctx context.Context, s lockwait.Session, pid uint32, job *executor.Job) error {
	if i.since.IsZero() {
		i.since = time.Now()
	}
	if time.Since(i.since) > cancelGrace && (job.RunsUserCode() || job.Defines()) {
		return s.Terminate(ctx, pid)
	}
	return s.Cancel(ctx, pid)
}
