package apply

import (
	"context"
	"time"

	"mtm"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/lockwait"
	"mtm/logrep/internal/logkey"
)

// Contest is a transaction that is being applied, and a client's session that blocks it.
type Contest struct {
	GID mtm.GID // of the transaction that is being applied
	Age uint64  // of the same
	PID uint32  // of the session
	// Asked is a time before the session was last seen to block it.
	Asked time.Time

	Began   int64         // of the session's transaction, as mtm.Winner.Began; 0: it is in none, and the durations are 0
	Elapsed time.Duration // since then
	Worked  time.Duration // Elapsed, without the lock wait that the session is in
	Busy    time.Duration // how long its statement has been running; 0: none is

	Waits     bool // the session waits for a lock itself
	TableLock bool // the wait is for a table, which the session holds or awaits in a mode that DML does not take
	Advisory  bool // the wait is for an advisory lock
}

// Verdict is the outcome of a Contest. With the zero value the session loses, as ApplySink.Conflict describes.
type Verdict struct {
	Refuse *mtm.Error // the Apply fails with this
	Wait   bool       // nobody loses yet; the arbiter is asked again while the wait lasts
}

// SetArbiter lets arbiter decide each Contest; it must not block. Without one the session always loses. Call it before Run.
func (a *Applier) SetArbiter(arbiter func(Contest) Verdict) { a.arbiter = arbiter }

// Insist is Apply for a transaction that may be committed elsewhere already. No session wins against it.
func (a *Applier) Insist(gid mtm.GID, age uint64, p mtm.Payload) { a.enqueue(gid, age, p, true) }

// refuse fails job with why, unless it has been cancelled already, or is prepared first.
func (a *Applier) refuse(job *applyJob, why *mtm.Error) {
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

// spares reports whether the wait of job for a session is settled for now, so that the session's transaction is not to be aborted.
func (m *lockMonitor) spares(ctx context.Context, s lockwait.Session, job *applyJob, w lockwait.Wait) (bool, error) {
	if m.arbiter == nil && !job.insists {
		return false, nil
	}
	asked := time.Now()
	h, lasts, err := s.Holder(ctx, w)
	if !lasts || job.IsCancelled() {
		return true, err
	}
	if job.insists {
		if !h.Advisory {
			return false, nil
		}
		// The lock may be of session level, which only the end of the session releases. To go on without it would let two holders commit.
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
