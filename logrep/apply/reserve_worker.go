package apply

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/logrep"
	"mtm/logrep/internal/executor"
	"mtm/logrep/internal/postgres"
)

// reserver is the state of a worker while it holds table locks for a transaction that is open on another node. Its session is in a transaction, with
// one savepoint for each of the remote client's statements (steps).
type reserver struct {
	*Reservation
	session *executor.Session
	steps   []reserveOrder
}

const (
	// reserveDeadlocks is how often a LOCK TABLE on behalf of another node's client is retried after a deadlock error. A worker's backend checks for
	// deadlocks after a few milliseconds, and so also reports those that mtm is about to resolve by making one side give way.
	reserveDeadlocks = 20
)

// errYielded means that a LOCK TABLE for another node's client was cancelled to unblock a replicated transaction, and is to be retried.
var errYielded = errors.New("gave way to a replicated transaction")

// hold makes worker w take and keep table locks for a transaction that is open on another node, until r ends. It returns the session to use next, and
// the job that applies that transaction if its changes have arrived. In that case the session still holds the locks, unless it was lost.
func (a *Applier) hold(ctx context.Context, w *applyWorker, s *executor.Session, r *Reservation) (*executor.Session, *applyJob) {
	a.mu.Lock()
	delete(a.running, w)
	r.worker = w
	// The worker only holds table locks until the remote transaction commits. Count it as blocked, so that the pool starts another one to
	// apply the queued transactions.
	a.blocked++
	a.dispatch()
	a.mu.Unlock()

	s, err := a.beginReserved(ctx, w, s)
	h := &reserver{Reservation: r, session: s}
	if err == nil {
		defer postgres.Interruptible(ctx, s.Conn)()
		err = h.serve(ctx)
	}
	close(r.ended)

	a.mu.Lock()
	a.reserved = slices.DeleteFunc(a.reserved, func(other *Reservation) bool { return other == r })
	job := r.job
	if job == nil {
		a.blocked--
	}
	a.mu.Unlock()

	switch {
	case err != nil:
	case job == nil:
		err = postgres.Run(ctx, s.Conn, "ROLLBACK")
	// The table locks for each statement of the remote transaction were taken under a savepoint. Release the savepoints, which keeps the locks, so
	// that the transaction's changes are applied outside subtransactions, as usual.
	case len(h.steps) > 0:
		err = postgres.Run(ctx, s.Conn, "RELEASE "+h.steps[0].savepoint())
	}
	if err != nil && ctx.Err() == nil {
		a.cfg.Log.Log(ctx, logrep.Severity(err), "could not hold table locks for "+r.owner.String(), logkey.Err, err)
	}
	if err != nil && s != nil {
		s.Close()
		s = nil
	}
	return s, job
}

// attemptReserved applies a remote transaction in the session that has taken table locks for it in advance. It rolls back after any error, because a
// job that fails before it starts would otherwise leave those locks held.
func (a *Applier) attemptReserved(ctx context.Context, w *applyWorker, s *executor.Session, job *applyJob) (*executor.Session, error) {
	s, err := a.attempt(ctx, w, s, job)
	if err == nil || s == nil {
		return s, err
	}
	defer postgres.Interruptible(ctx, s.Conn)()
	if s.Rollback() != nil {
		s.Close()
		s = nil
	}
	return s, err
}

// beginReserved opens the transaction that will hold table locks for another node's client, in s, or in a new session if s is nil or broken.
func (a *Applier) beginReserved(ctx context.Context, w *applyWorker, s *executor.Session) (*executor.Session, error) {
	if s != nil {
		if postgres.Run(ctx, s.Conn, "BEGIN") == nil {
			return s, nil
		}
		s.Close()
	}
	s, err := a.connect(ctx, w, connectPatience)
	if err != nil {
		return nil, err
	}
	return s, postgres.Run(ctx, s.Conn, "BEGIN")
}

// serve takes and releases table locks as a remote transaction requests, until that transaction's changes arrive or it no longer needs the locks. An
// error means that the session is unusable.
func (h *reserver) serve(ctx context.Context) (err error) {
	for err == nil {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-h.closed:
			return nil
		case <-h.payload:
			return nil
		case <-h.yield:
			err = h.requeueLastStep(ctx)
		case o := <-h.orders:
			var refusal *mtm.Error
			refusal, err = h.runOrder(ctx, o)
			o.done <- refusal
		}
	}
	return err
}

func (h *reserver) runOrder(ctx context.Context, o reserveOrder) (*mtm.Error, error) {
	if err := h.dropFrom(ctx, o.step); err != nil || len(o.tables) == 0 {
		return nil, err
	}
	h.applier.mu.Lock()
	h.asked, h.passes = time.Now(), map[mtm.GID]int{}
	h.applier.mu.Unlock()
	return h.take(ctx, o)
}

// requeueLastStep lets a committing transaction overtake the table locks taken here for the last statement of another node's client. It releases
// them, so that PostgreSQL grants them to the waiters, and requests them again.
func (h *reserver) requeueLastStep(ctx context.Context) error {
	if len(h.steps) == 0 {
		return nil
	}
	o := h.steps[len(h.steps)-1]
	if err := h.dropFrom(ctx, o.step); err != nil {
		return err
	}
	o.nowait, o.withdrawn = false, nil
	_, err := h.take(ctx, o)
	return err
}

// dropFrom releases the table locks taken in advance for another node's statements numbered step or higher, as when those were undone. Each
// statement's locks have a savepoint, so it rolls back to the earliest.
func (h *reserver) dropFrom(ctx context.Context, step int) error {
	first := slices.IndexFunc(h.steps, func(o reserveOrder) bool { return o.step >= step })
	if first < 0 {
		return nil
	}
	savepoint := h.steps[first].savepoint()
	h.steps = h.steps[:first]
	return postgres.Run(ctx, h.session.Conn, "ROLLBACK TO "+savepoint+"; RELEASE "+savepoint)
}

// take locks the tables of one statement of a remote client under a new savepoint, so that they can be released separately. On failure the locks of
// earlier statements stay. The first result is the error for the client, and the second means that the session is unusable.
func (h *reserver) take(ctx context.Context, o reserveOrder) (*mtm.Error, error) {
	for deadlocks := 0; ; {
		if err := postgres.Run(ctx, h.session.Conn, "SAVEPOINT "+o.savepoint()); err != nil {
			return nil, err
		}
		h.steps = append(h.steps, o)
		failure := h.wait(ctx, o)
		if failure == nil {
			return nil, nil
		}
		if err := h.dropFrom(ctx, o.step); err != nil {
			return nil, err
		}
		switch code := pgpool.SQLState(failure); {
		case errors.Is(failure, errYielded):
		case code == pgpool.CodeDeadlock && deadlocks < reserveDeadlocks:
			deadlocks++
		case code == pgpool.CodeDeadlock:
			return &mtm.Error{Code: code, Msg: "deadlock detected", Detail: h.inUse(o)}, nil
		case code == pgpool.CodeLockTimeout:
			return &mtm.Error{Code: code, Msg: fmt.Sprintf("could not obtain lock on relation %q", o.tables[0].Name), Detail: h.inUse(o)}, nil
		default: // The request was withdrawn, or a table does not exist on this node yet.
			return nil, nil
		}
	}
}

func (h *reserver) inUse(o reserveOrder) string {
	what := mtm.LockKey{Table: o.tables[0].TableName}.String()
	if len(o.tables) > 1 {
		what += ", or on another table of the statement"
	}
	return fmt.Sprintf("A transaction on node %d holds a conflicting lock on %s.", h.applier.cfg.Node, what)
}

// wait runs the LOCK TABLE statements that another node's client has requested (o), and cancels them if they are no longer wanted. If they block a
// committing transaction that has priority, it cancels them with errYielded, and the caller retries.
func (h *reserver) wait(ctx context.Context, o reserveOrder) error {
	done := make(chan error, 1)
	go func() { done <- postgres.Run(ctx, h.session.Conn, o.sql()) }()
	cause := executor.ErrCancelled
	select {
	case err := <-done:
		return err
	case <-h.yield:
		cause = errYielded
	case <-o.withdrawn:
	case <-h.closed:
	}
	for {
		// The remote client's LOCK TABLE is unwanted or must give way. Cancel it until it returns, since it may not have begun yet, or the goroutine
		// that sends cancel signals may be busy.
		_ = h.applier.CancelSession(h.session.Conn.PID())
		select {
		case <-done: //nolint:errcheck // the lock is given up, whatever the statement gave
			return cause
		case <-time.After(cancelRepeat):
		}
	}
}

func (o reserveOrder) savepoint() string { return fmt.Sprintf("step%d", o.step) }

func (o reserveOrder) sql() string {
	var b strings.Builder
	for _, t := range o.tables {
		b.WriteString("LOCK TABLE ONLY " + postgres.QuoteIdent(t.Schema, t.Name) + " IN " + t.Mode.SQL() + " MODE")
		if o.nowait {
			b.WriteString(" NOWAIT")
		}
		b.WriteString(";")
	}
	return b.String()
}
