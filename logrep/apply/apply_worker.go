package apply

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/logrep"
	"mtm/logrep/internal/executor"
	"mtm/logrep/internal/postgres"
)

// work is one worker: a job at a time, on one connection that it keeps.
func (a *Applier) work(ctx context.Context, w *applyWorker) error {
	var s *executor.Session
	defer func() {
		if s != nil {
			s.Close()
		}
		a.mu.Lock()
		a.freeIDs = append(a.freeIDs, w.id)
		a.mu.Unlock()
	}()
	in := w.database
	s, err := a.connect(ctx, w, 0) // if it fails, who needs it tries again
	if pgpool.SQLState(err) == codeTooManyConnections && a.doWithout(w) {
		return nil
	}
	if a.warmed() {
		s.Touch(ctx)
	}
	for job := a.next(ctx, w); job != nil; {
		if job == touchTables {
			s.Touch(ctx)
			job = a.next(ctx, w)
			continue
		}
		if w.database != in {
			if in, w.startPath = w.database, ""; s != nil {
				s.Close()
				s = nil
			}
		}
		if job.ahead != nil {
			s = a.startEarly(ctx, w, s, job.ahead)
			job = a.next(ctx, w)
			continue
		}
		attempt := a.attempt
		if job.reservation != nil {
			attempt = a.attemptReserved
			if s, job = a.hold(ctx, w, s, job.reservation); job == nil {
				job = a.next(ctx, w)
				continue
			}
		}
		s, err = attempt(ctx, w, s, job)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		a.conclude(ctx, w, s, job, err)
		job = a.next(ctx, w)
	}
	return ctx.Err()
}

func (a *Applier) report(ctx context.Context, job *applyJob, err error) *mtm.Error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, executor.ErrCancelled) && job.refusal.Load() != nil:
		return job.refusal.Load()
	case errors.Is(err, executor.ErrCancelled) && job.crowded.Load():
		return mtm.Conflict(fmt.Sprintf("node %d: too many replicated transactions are slow or waiting for locks", a.cfg.Node))
	case errors.Is(err, executor.ErrCancelled) && job.behind.Load() != nil:
		loss := mtm.Loss{Reason: mtm.LostToPrepared, Winner: a.cfg.Node}
		return loss.Conflict(fmt.Sprintf("node %d: blocked by a lock of prepared transaction %q", a.cfg.Node, *job.behind.Load()))
	case errors.Is(err, executor.ErrCancelled) && job.blocker.Load() != nil:
		return mtm.Interrupted(fmt.Sprintf("node %d: blocked by a lock of a frozen process: %v", a.cfg.Node, job.blocker.Load()))
	case errors.Is(err, executor.ErrCancelled):
		return mtm.Conflict(fmt.Sprintf("node %d: cancelled", a.cfg.Node))
	}
	if errors.Is(err, logrep.ErrNoDatabase) {
		return mtm.Conflict(fmt.Sprintf("node %d: the database was dropped", a.cfg.Node))
	}
	a.cfg.Log.Debug("apply failed", logkey.GID, job.GID.String(), logkey.Err, err)
	if early := executor.NamedEarly(a.cfg.Node, job.Payload, err); early != nil {
		return early
	}
	return a.refusal(ctx, job, err)
}

const (
	applyAttempts = 6
	maxDeadlocks  = 100 // with sessions of this node; each ends with nothing applied, and who was in the way goes on
)

// attempt applies job, again where that may help, until it is prepared or certainly is not and will not be. It returns
// the session to go on with, nil if it is lost.
func (a *Applier) attempt(ctx context.Context, w *applyWorker, s *executor.Session, job *applyJob) (*executor.Session, error) {
	a.mu.Lock()
	repeat := a.before[job.GID] // an earlier process may have prepared it
	frozen := a.abandoned[job.GID]
	a.mu.Unlock()
	if frozen != nil {
		return s, frozen
	}
	if s != nil {
		s.NextTransaction()
	}
	deadlocks, arranged := 0, false
	for n := 1; ; n++ {
		if job.IsCancelled() && !repeat {
			return s, executor.ErrCancelled
		}
		if s == nil {
			var err error
			if s, err = a.connect(ctx, w, connectPatience); err != nil && (!repeat || ctx.Err() != nil || errors.Is(err, logrep.ErrNoDatabase)) {
				return nil, err
			}
			if err != nil {
				a.cfg.Retrying(taskCheck, err, logkey.GID, job.GID.String())
				continue // until PostgreSQL says: the answer must be true
			}
		}
		if repeat {
			there, err := postgres.IsPrepared(ctx, s.Conn, job.GID)
			if err != nil {
				s.Close()
				s = nil
				if err := a.cfg.Backoff(ctx, n); err != nil {
					return nil, err
				}
				continue
			}
			if there {
				return s, nil
			}
			repeat = false
			continue
		}
		if !arranged {
			if err := a.finishable(ctx, job); err != nil {
				return s, err
			}
			done, err := a.arrange(ctx, job)
			if arranged = true; err != nil {
				return s, err
			}
			defer done()
		}
		var settled bool
		var err error
		upgrading := a.upgrading()
		if s, settled, err = a.applyOnce(ctx, w, s, job); settled {
			return s, err
		}
		if upgrading && mayLackObject(err) {
			if err := a.awaitUpgrade(ctx); err != nil {
				return s, err
			}
			continue
		}
		again, news := s.Curable(err)
		if job.IsCancelled() || n >= applyAttempts || !again {
			return s, a.verdict(job, err)
		}
		switch {
		case news: // a payload may teach something of each of its tables
			n--
		case pgpool.SQLState(err) == pgpool.CodeDeadlock && deadlocks < maxDeadlocks:
			deadlocks++
			n--
		}
		repeat = pgpool.SQLState(err) == "42710" || pgpool.SQLState(err) == mtm.CodeQueryCanceled
	}
}

// applyOnce applies job, and cleans up after a failure. Unless settled is true, err is the failure of the apply, which may be tried again.
func (a *Applier) applyOnce(ctx context.Context, w *applyWorker, s *executor.Session, job *applyJob) (_ *executor.Session, settled bool, err error) {
	stop := postgres.Interruptible(ctx, s.Conn)
	err = s.Apply(&job.Job)
	if needed, ok := errors.AsType[*executor.StartPathError](err); ok {
		w.startPath = needed.Path
	}
	if err != nil {
		s, err = a.cleanUp(ctx, s, job, err)
	}
	var undo error
	if err != nil && job.User && ctx.Err() == nil {
		s, undo = a.undoUser(ctx, w, s, job)
	}
	if stop(); undo != nil {
		return s, true, undo
	}
	if err == nil && s != nil && s.Cleanse() != nil {
		s.Close()
		s = nil
	}
	return s, err == nil, err
}

// finishPatience is how long a transaction waits for a session that could finish it.
const finishPatience = 5 * time.Second

var errNoFinisher = errors.New("could not open a session to finish the transaction")

// finishable returns when the job could be finished without a new login, which its own locks may prevent.
func (a *Applier) finishable(ctx context.Context, job *applyJob) error {
	if a.cfg.Finishable == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, finishPatience)
	defer cancel()
	err := a.cfg.Finishable(ctx, job.Payload.Database)
	if err != nil && !errors.Is(err, logrep.ErrNoDatabase) {
		return errNoFinisher
	}
	return err
}

// verdict is the error to tell: a cancelled job's is that, whatever it looks like.
func (a *Applier) verdict(job *applyJob, err error) error {
	if job.IsCancelled() && (pgpool.SQLState(err) == mtm.CodeQueryCanceled || errors.Is(err, executor.ErrCancelled)) {
		return executor.ErrCancelled
	}
	return err
}

// cleanUp makes sure that job's transaction is not open any more. If the connection is lost around PREPARE, it asks
// PostgreSQL what became of it: nil means that it is prepared.
func (a *Applier) cleanUp(ctx context.Context, s *executor.Session, job *applyJob, err error) (*executor.Session, error) {
	preparing := job.Preparing
	job.Preparing = false
	var broken *executor.BrokenError
	if !errors.As(err, &broken) && s.Rollback() == nil && s.Cleanse() == nil {
		return s, err
	}
	pid := s.Conn.PID()
	s.Close()
	if frozen := s.Backend.Freeze(); frozen != nil {
		return nil, a.abandon(ctx, job, frozen)
	}
	if !preparing || ctx.Err() != nil {
		return nil, err
	}
	for n := 1; ; n++ {
		there, checkErr := a.settle(ctx, pid, job)
		switch {
		case checkErr == nil && there:
			return nil, nil
		case checkErr == nil:
			return nil, err
		}
		a.cfg.Retrying(taskCheck, checkErr, logkey.GID, job.GID.String())
		if err := a.cfg.Backoff(ctx, n); err != nil {
			return nil, err
		}
	}
}

// settle ends the backend that may still be preparing gid, and reports whether it did.
func (a *Applier) settle(ctx context.Context, pid uint32, job *applyJob) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*postgres.EndTimeout)
	defer cancel()
	conn, err := a.cfg.In(job.Payload.Database).Connect(ctx, pgpool.Settle, nil)
	if errors.Is(err, logrep.ErrNoDatabase) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	defer postgres.CloseConn(conn)
	if err := postgres.EndSessions(ctx, conn, "application_name = $1 AND pid = $2::int4", postgres.AppApply, strconv.Itoa(int(pid))); err != nil {
		return false, err
	}
	return postgres.IsPrepared(ctx, conn, job.GID)
}

// connect opens w's session. PostgreSQL may be restarting: it gets patience.
func (a *Applier) connect(ctx context.Context, w *applyWorker, patience time.Duration) (*executor.Session, error) {
	a.setPID(w, 0)                 // that backend is gone, and its number may become somebody else's
	if w.backend.Freeze() != nil { // it keeps the worker's replication origin
		a.mu.Lock()
		a.nextID++
		w.id, w.backend = a.nextID, nil
		a.mu.Unlock()
	}
	deadline := time.Now().Add(patience)
	for n := 1; ; n++ {
		s, err := executor.OpenSessionIn(ctx, new(a.cfg.In(w.database)), w.id, pgpool.Apply, w.startPath, func() { a.waits(w) })
		if err == nil {
			w.session.Store(s)
			a.setPID(w, s.Conn.PID())
			w.backend = a.dog.Watch(s, postgres.AppApply, func(frozen *executor.FrozenError) { a.behindFrozen(w, frozen) })
			return s, nil
		}
		var connect *pgconn.ConnectError
		if time.Now().After(deadline) || ctx.Err() != nil || errors.Is(err, logrep.ErrNoDatabase) {
			if errors.As(err, &connect) {
				return nil, fmt.Errorf("could not connect to PostgreSQL: %w", err)
			}
			return nil, err
		}
		if err := a.cfg.Backoff(ctx, n); err != nil {
			return nil, err
		}
	}
}

func (a *Applier) setPID(w *applyWorker, pid uint32) {
	a.mu.Lock()
	defer a.mu.Unlock()
	w.pid, w.begun = pid, 0
}

// connectPatience is how long a worker tries to connect before the transaction is refused.
const connectPatience = time.Second
