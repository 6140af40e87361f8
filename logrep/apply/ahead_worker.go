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
	aheadPause    = 50 * time.Millisecond // without new rows, after which those that are held back for a set are applied
	aheadAdoption = 10 * time.Second      // how long a complete payload waits for its Apply, at most
)

// errNoOrigin keeps an early start from a session whose rows this node's capture would take for a client's, and send on.
var errNoOrigin = errors.New("the session has no replication origin")

// startEarly runs e in w, and the job that adopts it. It returns the session to go on with.
func (a *Applier) startEarly(ctx context.Context, w *applyWorker, s *executor.Session, e *earlyStart) *executor.Session {
	a.mu.Lock()
	delete(a.running, w)
	e.worker = w
	a.blocked++ // the pool may grow meanwhile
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
		s = a.tidy(ctx, s, true)
		a.release(e, outcome)
		return s
	}
	if err != nil && s != nil {
		stop := postgres.Interruptible(ctx, s.Conn)
		s, err = a.cleanUp(ctx, s, job, err)
		stop()
	}
	s = a.tidy(ctx, s, false)
	a.release(e, outcomeOf(err))
	if err != nil { // even an error that looks final may be one of the rules for early rows
		s, err = a.attempt(ctx, w, s, job)
	}
	if ctx.Err() == nil {
		a.conclude(ctx, w, job, err)
	}
	return s
}

// outcomeOf is that of an early start which ended with err, and was not given up before.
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

// applyEarly applies e's rows as they come. nil means that a job has adopted them, and is prepared.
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

// tidy makes s ready for the next job, or closes it and returns nil. s may be nil.
func (a *Applier) tidy(ctx context.Context, s *executor.Session, rollBack bool) *executor.Session {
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

// release forgets e, whose transaction is rolled back or prepared.
func (a *Applier) release(e *earlyStart, outcome AheadOutcome) {
	a.mu.Lock()
	a.ahead.open = slices.DeleteFunc(a.ahead.open, func(other *earlyStart) bool { return other == e })
	a.mu.Unlock()
	e.early.Cancelled.Store(true) // it collects no more rollbacks
	close(e.released)
	e.Done(outcome)
}

// earlySource implements executor.Source. Only the worker uses it.
type earlySource struct {
	*earlyStart
	stop <-chan struct{}
	rows *payload.PrefixReader

	started  bool      // a frame was returned
	caughtUp bool      // ErrPaused was returned since the last one
	waiting  time.Time // since when there is none; zero: the last call had one
	whole    time.Time // since when the file is complete
	adopter  *applyJob
}

// Next implements executor.Source.
func (src *earlySource) Next() (payload.Frame, error) {
	for {
		size := src.size.Load() // first, so that the rollbacks told before these bytes are heeded
		if src.news.Load() {
			if err := src.heed(); err != nil {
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

// heed takes in what was told besides the size.
func (src *earlySource) heed() error {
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

// wait returns when there may be something to do.
func (src *earlySource) wait() error {
	if src.waiting.IsZero() {
		src.waiting = time.Now()
	}
	left := time.Until(src.waiting.Add(src.Idle))
	switch {
	case !src.caughtUp:
		left = time.Until(src.waiting.Add(aheadPause))
	case !src.whole.IsZero():
		left = min(left, time.Until(src.whole.Add(aheadAdoption)))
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
