package apply

import (
	"context"
	"time"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/lockwait"
)

// Contest describes a lock conflict between a remote transaction that is being applied and the local client session that blocks it.
type Contest struct {
	GID mtm.GID // GID identifies the remote transaction that is being applied.
	// Age is the timestamp by which the remote transaction is ranked in conflicts. A smaller value means an older transaction, which has priority.
	Age uint64
	PID uint32 // PID is the backend process of the blocking client session.
	// Asked is a time just before PostgreSQL was last asked whether the session blocks the remote transaction. If the session has released locks
	// since then, the conflict may be over.
	Asked time.Time

	// Began is when the blocking session's transaction started, in microseconds since 1970 by PostgreSQL's clock. If the session is outside a
	// transaction, Began and the durations are 0.
	Began   int64
	Elapsed time.Duration // Elapsed is how long the session's transaction has been open.
	Worked  time.Duration // Worked is how long the blocking session's transaction has been open, not counting its current lock wait.
	Busy    time.Duration // Busy is how long the session's current statement has run, or 0 if it runs none.

	Waits     bool // Waits is set if the blocking session is itself waiting for a lock.
	TableLock bool // TableLock is set if the session holds or awaits a table lock that DML does not take, which favors it in the conflict.
	Advisory  bool // Advisory is set if the conflict is over an advisory lock.
}

// Verdict decides a lock conflict between a remote transaction and a local session (a Contest). With the zero value, the session's transaction is
// aborted, as ApplySink.Conflict describes.
type Verdict struct {
	Refuse *mtm.Error // Refuse, if not nil, is the error with which the remote transaction's Apply fails.
	// Wait lets the remote transaction keep waiting for the local session's lock, and aborts neither. The conflict is judged again while it lasts.
	Wait bool
}

// SetArbiter sets the function that decides lock conflicts between remote transactions and local sessions. arbiter must not block. Without an
// arbiter, the local session always loses. Call SetArbiter before Run.
func (a *Applier) SetArbiter(arbiter func(Contest) Verdict) { a.arbiter = arbiter }

// Insist is like Apply, for a transaction that may already be committed on another node. The transaction wins every lock conflict with
// a local session.
func (a *Applier) Insist(gid mtm.GID, age uint64, p mtm.Payload) { a.enqueue(gid, age, p, true) }

// refuse cancels job and makes its Apply fail with why. It has no effect if the job is already cancelled, or gets prepared first.
func (a *Applier) refuse(job *applyJob, why *mtm.Error) {
	why = why.InTable(a.tableOf(job))
	a.mu.Lock()
	defer a.mu.Unlock()
	if job.IsCancelled() {
		return
	}
	job.refusal.Store(why)
	job.Cancelled.Store(true)
	job.probe = time.Time{}
	await.Signal(a.look)
}

// spares handles a remote transaction (job) that waits for a client session's lock. It returns false if the caller must abort the client's
// transaction. Otherwise the wait has ended or may go on, job was made to fail, or spares has terminated the session itself, which it does if an
// advisory lock blocks a transaction that may be committed elsewhere.
func (m *lockMonitor) spares(ctx context.Context, s lockwait.Session, job *applyJob, w lockwait.Wait) (bool, error) {
	if m.arbiter == nil && !job.insists {
		return false, nil
	}
	asked := time.Now()
	h, lasts, err := s.Holder(ctx, w)
	if !lasts || job.IsCancelled() {
		return true, err
	}
	if h.Advisory && w.App == pgpool.Gateway.App { // the gateway holds the key for this transaction's session, and gives way by itself
		return true, nil
	}
	if job.insists {
		if !h.Advisory {
			return false, nil
		}
		// The remote transaction held this advisory lock on its own node, and must take it here too, or else it and the local session could both
		// commit as the lock's holder. The local session may hold the lock at session level, so that only ending the session releases it.
		m.cfg.Log.Warn("terminating a session whose advisory lock blocks a transaction that may be committed", logkey.PID, w.Blocker, logkey.GID, job.GID.String())
		return true, s.TerminateBlocker(ctx, w)
	}
	verdict := m.arbiter(Contest{
		GID: job.GID, Age: job.age, PID: w.Blocker, Asked: asked,
		Began: h.Began, Elapsed: h.Elapsed, Worked: h.Worked, Busy: h.Busy, Waits: h.Waits, TableLock: h.TableLock, Advisory: h.Advisory,
	})
	if verdict.Refuse != nil {
		m.refuse(job, verdict.Refuse)
	}
	return verdict != Verdict{}, nil
}
