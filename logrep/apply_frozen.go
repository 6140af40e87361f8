package logrep

import (
	"context"
	"errors"
	"strconv"
	"strings"

	"mtm"
)

// abandon deals with a job whose backend is frozen. If that has not written anything, the error has the job tried again in another
// session. Else the job fails, because the backend keeps its locks.
func (a *Applier) abandon(ctx context.Context, job *applyJob, frozen *frozenError) error {
	if !frozen.wrote && !strings.Contains(frozen.query, job.gid.String()) {
		return &brokenError{frozen}
	}
	job.user = false
	a.mu.Lock()
	a.abandoned[job.gid] = frozen
	a.mu.Unlock()
	a.late.Go(func() { a.reap(ctx, job.gid, frozen) })
	return frozen
}

// reap rolls back what a frozen backend has prepared for gid, or will: it completes a PREPARE TRANSACTION that it has begun. Until
// the backend is gone gid is not applied again, so nobody has voted for what is rolled back here.
func (a *Applier) reap(ctx context.Context, gid mtm.GID, frozen *frozenError) {
	for n := 1; ; n++ {
		err := a.rollBackAbandoned(ctx, gid, frozen.pid)
		if err == nil {
			break
		}
		if ctx.Err() != nil {
			return
		}
		a.cfg.Log.Log(ctx, Severity(err), "cannot yet roll back the transaction of a frozen process", keyGID, gid.String(), keyError, err)
		if a.cfg.backoff(ctx, n) != nil {
			return
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.abandoned, gid)
}

func (a *Applier) rollBackAbandoned(ctx context.Context, gid mtm.GID, pid uint32) error {
	ctx, cancel := context.WithTimeout(ctx, 2*endTimeout)
	defer cancel()
	conn, err := a.cfg.connect(ctx, appMonitor, nil)
	if err != nil {
		return err
	}
	defer closeConn(conn)
	rollBack := func() error {
		return errors.Join(endUser(ctx, conn, gid.String(), false), endUser(ctx, conn, gid.UserName(), false))
	}
	if err := rollBack(); err != nil { // its locks need not wait for the process
		return err
	}
	if err := endSessions(ctx, conn, "application_name = $1 AND pid = $2::int4", appApply, strconv.Itoa(int(pid))); err != nil {
		return err
	}
	return rollBack()
}

// behindFrozen fails w's job, which waits for a lock of a frozen process.
func (a *Applier) behindFrozen(w *applyWorker, frozen *frozenError) {
	a.mu.Lock()
	job := a.running[w]
	a.mu.Unlock()
	if job != nil {
		job.blocker.Store(frozen)
		a.Cancel(job.gid)
	}
}
