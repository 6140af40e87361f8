package apply

import (
	"context"
	"errors"
	"strconv"
	"strings"

	"mtm"
	"mtm/internal/base/pgpool"
	"mtm/logrep/internal/executor"
	"mtm/logrep/internal/logkey"
	"mtm/logrep/internal/postgres"
)

// abandon deals with a job whose backend is frozen. If that has not written anything, the error has the job tried again in another
// session. Else the job fails, because the backend keeps its locks.
func (a *Applier) abandon(ctx context.Context, job *applyJob, frozen *executor.FrozenError) error {
	if !frozen.Wrote && !strings.Contains(frozen.Query, job.GID.String()) {
		return &executor.BrokenError{Err: frozen}
	}
	job.User = false
	a.mu.Lock()
	a.abandoned[job.GID] = frozen
	a.mu.Unlock()
	a.late.Go(func() { a.reap(ctx, job.Payload.Database, job.GID, frozen) })
	return frozen
}

// reap rolls back what a frozen backend has prepared for gid, or will: it completes a PREPARE TRANSACTION that it has begun. Until
// the backend is gone gid is not applied again, so nobody has voted for what is rolled back here.
func (a *Applier) reap(ctx context.Context, database mtm.DatabaseID, gid mtm.GID, frozen *executor.FrozenError) {
	for n := 1; ; n++ {
		err := a.rollBackAbandoned(ctx, database, gid, frozen.PID)
		if err == nil || errors.Is(err, postgres.ErrNoDatabase) {
			break
		}
		if ctx.Err() != nil {
			return
		}
		a.cfg.Retrying(taskReap, err, logkey.GID, gid.String())
		if a.cfg.Backoff(ctx, n) != nil {
			return
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.abandoned, gid)
}

func (a *Applier) rollBackAbandoned(ctx context.Context, database mtm.DatabaseID, gid mtm.GID, pid uint32) error {
	ctx, cancel := context.WithTimeout(ctx, 2*postgres.EndTimeout)
	defer cancel()
	conn, err := a.cfg.In(database).Connect(ctx, pgpool.Settle, nil)
	if err != nil {
		return err
	}
	defer postgres.CloseConn(conn)
	rollBack := func() error {
		return errors.Join(postgres.EndUser(ctx, conn, gid.String(), false), postgres.EndUser(ctx, conn, gid.UserName(), false))
	}
	if err := rollBack(); err != nil { // its locks need not wait for the process
		return err
	}
	if err := postgres.EndSessions(ctx, conn, "application_name = $1 AND pid = $2::int4", postgres.AppApply, strconv.Itoa(int(pid))); err != nil {
		return err
	}
	return rollBack()
}

// behindFrozen fails w's job, which waits for a lock of a frozen process.
func (a *Applier) behindFrozen(w *applyWorker, frozen *executor.FrozenError) {
	a.mu.Lock()
	job := a.running[w]
	a.mu.Unlock()
	if job != nil {
		job.blocker.Store(frozen)
		a.Cancel(job.GID)
	}
}

// Frozen reports whether a backend that has written for another node does not run, and so keeps its locks.
func (a *Applier) Frozen() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.abandoned) > 0
}
