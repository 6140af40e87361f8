package apply

import (
	"context"
	"errors"
	"strconv"
	"strings"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/logrep"
	"mtm/logrep/internal/executor"
	"mtm/logrep/internal/postgres"
)

// abandon handles a job whose backend is frozen (for example by SIGSTOP). If the backend has written nothing, the returned error makes the caller
// retry the job in another session. Otherwise the job fails, because the frozen backend keeps its locks.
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

// reap rolls back whatever a suspended backend (as by SIGSTOP) has prepared for gid, or prepares when it resumes. That is safe: gid is not applied
// again until the backend is gone, so this node cannot have told other nodes that gid is prepared.
func (a *Applier) reap(ctx context.Context, database mtm.DatabaseID, gid mtm.GID, frozen *executor.FrozenError) {
	for n := 1; ; n++ {
		err := a.rollBackAbandoned(ctx, database, gid, frozen.PID)
		if err == nil || errors.Is(err, logrep.ErrNoDatabase) {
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
	if err := rollBack(); err != nil { // Roll back first, so that the locks are released without waiting for the frozen process to exit.
		return err
	}
	if err := postgres.EndSessions(ctx, conn, "application_name = $1 AND pid = $2::int4", postgres.AppApply, strconv.Itoa(int(pid))); err != nil {
		return err
	}
	return rollBack()
}

// behindFrozen cancels the remote transaction that worker w is applying, because it waits for a lock of a PostgreSQL process that has stopped
// running, for example because of SIGSTOP or a debugger.
func (a *Applier) behindFrozen(w *applyWorker, frozen *executor.FrozenError) {
	a.mu.Lock()
	job := a.running[w]
	a.mu.Unlock()
	if job != nil {
		job.blocker.Store(frozen)
		a.Cancel(job.GID)
	}
}

// Frozen reports whether an apply backend is frozen (for example by SIGSTOP) with uncommitted writes, and so still holds their locks.
func (a *Applier) Frozen() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.abandoned) > 0
}
