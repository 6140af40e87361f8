package apply

import (
	"context"
	"errors"
	"slices"
	"time"

	"mtm/logrep/internal/executor"
	"mtm/logrep/internal/logkey"
	"mtm/logrep/internal/payload"
	"mtm/logrep/internal/postgres"
)

const (
	aheadPause      = 50 * time.Millisecond // aheadPause is how long an early start waits for more rows before it applies those buffered for a batch.
	adoptionTimeout = 10 * time.Second      // adoptionTimeout is the longest that an early start waits for Apply after its payload is complete.
)

// errNoOrigin refuses an early start in a session without a replication origin. This node's capture would mistake that session's rows for a
// client's, and send them to other nodes.
var errNoOrigin = errors.New("the session has no replication origin")

// startEarly runs the early start e on worker w, and then completes the job that adopts it, if any. It returns the session that the worker should
// use next, or nil if the session is lost.
func (a *Applier) startEarly(ctx context.Context, w *applyWorker, s *executor.Session, e *earlyStart) *executor.Session {
	a.mu.Lock()
	delete(a.running, w)
	e.worker = w
	a.blocked++ // Counting the worker as blocked lets the pool start another one.
	a.dispatch()
	a.mu.Unlock()

	s, err := a.applyEarly(ctx, w, s, e)
	if err != nil {
		a.cfg.Log.Debug("stopped applying a running transaction", "origin", e.Origin, logkey.Error, err)
	}
	a.mu.Lock()
	e.giveUpLocked(outcomeOf(err))
	job, outcome := e.job, e.outcome
	if job == nil {
		a.blocked--
	}
	a.mu.Unlock()

	if job == nil {
		s = a.resetSession(ctx, s, true)
		a.release(e, outcome)
		return s
	}
	if err != nil && s != nil {
		stop := postgres.Interruptible(ctx, s.Conn)
		s, err = a.cleanUp(ctx, s, job, err)
		stop()
	}
	s = a.resetSession(ctx, s, false)
	a.release(e, outcomeOf(err))
	if err != nil { // Retry from the start: even an error that looks final may be due to the stricter rules of mtm.PayloadEarly.
		s, err = a.attempt(ctx, w, s, job)
	}
	if ctx.Err() == nil {
		a.conclude(ctx, w, job, err)
	}
	return s
}

// outcomeOf classifies the error with which an early start ended. It applies only if no other outcome was recorded before.
func outcomeOf(err error) AheadOutcome {
	switch {
	case err == nil:
		return AheadAdopted
	case errors.Is(err, payload.ErrTakenBack):
		return AheadSavepoint
	case errors.Is(err, payload.ErrNoRow):
		return AheadDDL
	case errors.Is(err, executor.ErrCancelled):
		return AheadAborted
	}
	return AheadFailed
}

// applyEarly applies e's rows as they arrive. A nil error means that an Apply has adopted the rows, and the transaction is prepared.
func (a *Applier) applyEarly(ctx context.Context, w *applyWorker, s *executor.Session, e *earlyStart) (*executor.Session, error) {
	if e.early.IsCancelled() {
		return s, executor.ErrCancelled
	}
	file, err := e.Open(e.Spill)
	if err != nil {
		return s, err
	}
	defer func() { _ = file.Close() }()
	if s != nil {
		err = requireOrigin(ctx, s)
	}
	if s == nil || s.Conn.IsClosed() { // PostgreSQL may have restarted since the worker's last job
		if s != nil {
			s.Close()
		}
		if s, err = a.connect(ctx, w, 0); err == nil {
			err = requireOrigin(ctx, s)
		}
	}
	if err != nil {
		return s, err
	}
	defer postgres.Interruptible(ctx, s.Conn)()
	s.NextTransaction()
	e.early.Source = &earlySource{earlyStart: e, stop: ctx.Done(), rows: payload.NewPrefixReader(file)}
	e.applying.Store(true)
	defer e.applying.Store(false)
	return s, s.Apply(&e.early)
}

func requireOrigin(ctx context.Context, s *executor.Session) error {
	rows, err := postgres.Query(ctx, s.Conn, "SELECT WHERE pg_catalog.pg_replication_origin_session_is_setup()")
	if err == nil && len(rows) == 0 {
		return errNoOrigin
	}
	return err
}

// resetSession makes s ready for the next job, with a rollback first if rollBack is set. If that fails, it closes s and returns nil. s may be nil.
func (a *Applier) resetSession(ctx context.Context, s *executor.Session, rollBack bool) *executor.Session {
	if s == nil {
		return nil
	}
	defer postgres.Interruptible(ctx, s.Conn)()
	if s.Conn.IsClosed() || rollBack && s.Rollback() != nil || s.Cleanse() != nil {
		s.Close()
		return nil
	}
	return s
}

// release removes e from the open early starts, and reports its outcome. e's transaction must be rolled back or prepared.
func (a *Applier) release(e *earlyStart, outcome AheadOutcome) {
	a.mu.Lock()
	a.ahead.open = slices.DeleteFunc(a.ahead.open, func(other *earlyStart) bool { return other == e })
	a.mu.Unlock()
	e.early.Cancelled.Store(true) // This stops RolledBack from collecting subtransaction IDs.
	close(e.released)
	e.Done(outcome)
}

// earlySource implements executor.Source by reading a spill file that is still growing. Only the worker's goroutine uses it.
type earlySource struct {
	*earlyStart
	stop <-chan struct{}
	rows *payload.PrefixReader

	started  bool      // started is set once Next has returned a frame.
	caughtUp bool      // caughtUp is set if Next has returned ErrPaused since the last frame.
	waiting  time.Time // waiting is when Next began to wait for a frame, or zero if it is not waiting.
	whole    time.Time // whole is when the worker learned that the file is complete, or zero.
	adopter  *applyJob
}

// Next implements executor.Source.
func (src *earlySource) Next() (payload.Frame, error) {
	for {
		size := src.size.Load() // Load the size first, so that every rollback reported before these bytes is processed before they are read.
		if src.news.Load() {
			if err := src.handleEvents(); err != nil {
				return payload.Frame{}, err
			}
		}
		f, err := src.rows.Next(size)
		switch {
		case err == nil:
			src.started, src.caughtUp, src.waiting = true, false, time.Time{}
			return f, nil
		case errors.Is(err, payload.ErrIncomplete), errors.Is(err, payload.ErrNoRow) && src.started:
			err = src.wait()
		}
		if err != nil {
			return payload.Frame{}, err
		}
	}
}

// handleEvents processes the cancellation, subtransaction rollbacks, completion or adoption reported since its last call. It returns ErrCancelled or
// ErrAdopted if the early start is over.
func (src *earlySource) handleEvents() error {
	src.news.Store(false)
	if src.early.IsCancelled() {
		return executor.ErrCancelled
	}
	src.mu.Lock()
	rolledBack, complete := src.rolledBack, src.complete
	src.rolledBack = nil
	src.mu.Unlock()
	for _, subxid := range rolledBack {
		if err := src.rows.RollBack(subxid); err != nil {
			return err
		}
	}
	if complete && src.whole.IsZero() {
		src.whole = time.Now()
	}
	src.applier.mu.Lock()
	defer src.applier.mu.Unlock()
	if src.adopter = src.job; src.adopter != nil {
		return executor.ErrAdopted
	}
	return nil
}

// wait blocks until the file grows or another event arrives. After a short time without rows it returns ErrPaused once, so that buffered rows are
// applied. After a long time it gives the early start up.
func (src *earlySource) wait() error {
	if src.waiting.IsZero() {
		src.waiting = time.Now()
	}
	left := time.Until(src.waiting.Add(src.Idle))
	switch {
	case !src.caughtUp:
		left = time.Until(src.waiting.Add(aheadPause))
	case !src.whole.IsZero():
		left = min(left, time.Until(src.whole.Add(adoptionTimeout)))
	}
	limit := time.NewTimer(left)
	defer limit.Stop()
	select {
	case <-src.wake:
	case <-src.stop:
		return executor.ErrCancelled
	case <-limit.C:
		if !src.caughtUp {
			src.caughtUp = true
			return executor.ErrPaused
		}
		src.giveUp(AheadIdle)
	}
	return nil
}

// Rest implements executor.Source.
func (src *earlySource) Rest() (*executor.Job, *payload.Reader, error) {
	file, err := src.applier.cfg.Spills.Open(src.Spill)
	if err != nil {
		return nil, nil, err
	}
	rest, err := src.rows.Rest(file)
	if err != nil {
		return nil, nil, errors.Join(err, file.Close())
	}
	return &src.adopter.Job, rest, nil
}
