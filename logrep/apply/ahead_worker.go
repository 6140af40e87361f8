package apply

import (
	"context"
	"errors"
	"slices"
	"time"

	"mtm/internal/process/logkey"
	"mtm/logrep/internal/executor"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/payload"
)

const (
	// aheadPause is how long a worker waits for more rows of a still running remote transaction before it applies those that it has. The worker
	// collects rows in memory, because one statement for many rows is faster than one for each.
	aheadPause = 50 * time.Millisecond
	// adoptionTimeout is how long a worker that has received all rows of a transaction in advance waits for the request to prepare them.
	adoptionTimeout = 10 * time.Second
)

// errNoOrigin refuses to apply a still running remote transaction in a session without a replication origin. This node's logical decoding would
// mistake that session's rows for a client's, and send them to other nodes.
var errNoOrigin = errors.New("the session has no replication origin")

// startEarly makes worker w apply the rows of e, a transaction that still runs on another node. If the request to prepare that transaction arrives in
// time, w completes it too. startEarly returns the session that the worker should use next, or nil if the session is lost.
func (a *Applier) startEarly(ctx context.Context, w *applyWorker, s *executor.Session, e *earlyStart) *executor.Session {
	a.mu.Lock()
	delete(a.running, w)
	e.worker = w
	a.blocked++ // Counting the worker as blocked lets the pool start another one.
	a.dispatch()
	a.mu.Unlock()

	s, err := a.applyEarly(ctx, w, s, e)
	if err != nil {
		a.cfg.Log.Debug("stopped applying a running transaction", "origin", e.Origin, logkey.Err, err)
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
	// Apply the transaction again from its first row, whatever the error. The failed attempt began while the transaction still ran on its own node,
	// so it may have missed a row that an earlier transaction had not yet committed here (see mtm.PayloadEarly).
	if err != nil {
		s, err = a.attempt(ctx, w, s, job)
	}
	if ctx.Err() == nil {
		a.conclude(ctx, w, s, job, err)
	}
	return s
}

// outcomeOf returns the reason to report for the end of an attempt to apply a remote transaction before its commit, given the attempt's error. If
// another goroutine has aborted the attempt, the reason that it recorded in earlyStart.outcome is reported instead.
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

// applyEarly applies the rows of a still running remote transaction as they arrive. A nil error means that the transaction has reached its COMMIT
// meanwhile, and is now prepared on this node.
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

// release removes e from the remote transactions that are being applied before their commit, and reports how the attempt ended. e's local transaction
// must be rolled back or prepared.
func (a *Applier) release(e *earlyStart, outcome AheadOutcome) {
	a.mu.Lock()
	a.ahead.open = slices.DeleteFunc(a.ahead.open, func(other *earlyStart) bool { return other == e })
	a.mu.Unlock()
	e.early.Cancelled.Store(true) // No more rows are applied in advance, so stop queuing savepoint rollbacks for the worker.
	close(e.released)
	e.Done(outcome)
}

// earlySource implements executor.Source by reading the file of a remote transaction's changes while the other node is still sending them. Only the
// worker's goroutine uses it.
type earlySource struct {
	*earlyStart
	stop <-chan struct{}
	rows *payload.PrefixReader

	// started is set once a message of the remote transaction has been read. From then on, one that cannot be applied in advance makes the worker
	// wait instead of fail.
	started bool
	// caughtUp is set once no more rows of the running remote transaction have arrived for a while, and Next has returned ErrPaused to make its
	// caller write the rows collected in memory to PostgreSQL. The next row clears it.
	caughtUp bool
	waiting  time.Time // waiting is since when the worker has been waiting for the other node to send more rows, or zero if it is not waiting.
	// whole is when the worker learned that all changes of the remote transaction have arrived, or zero. If the transaction's own node does not ask
	// to prepare it within adoptionTimeout from then, the applied rows are rolled back.
	whole   time.Time
	adopter *applyJob
}

// Next implements executor.Source.
func (src *earlySource) Next() (payload.Frame, error) {
	for {
		// Load how many bytes of the remote transaction have arrived before handling its rollbacks to savepoints. Each rollback that was reported
		// before those bytes is then known, so the rows that it undid are not applied.
		size := src.size.Load()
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

// handleEvents processes what has happened to the still running remote transaction since the last call, such as rollbacks to savepoints or the end of
// its changes. It returns ErrCancelled if the applied rows must be discarded, and ErrAdopted if the request to prepare them has arrived.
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

// wait blocks until another node sends more rows of a running transaction that this node applies in advance, or another event arrives. After a short
// time without rows it returns ErrPaused once, so that the caller writes the rows that it has collected in memory. After a long time it gives up, and
// the applied rows are rolled back, which frees the worker and its locks.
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
