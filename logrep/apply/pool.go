package apply

import (
	"cmp"
	"slices"
	"time"

	"mtm/internal/mtm"
	"mtm/logrep/internal/await"
)

// The pool has Config.HotWorkers workers for quick jobs, and one more for each worker that is slow or waits for a lock, up to Config.MaxWorkers. Two
// rules keep small transactions moving even at that limit:
//
//   - Jobs that are expected to be slow stay queued if they would leave less than a tenth of the workers for small ones.
//   - If the pool fills up anyway, a job that has occupied its worker for a long time is refused.

const (
	// slowAfter is how long a worker may apply one transaction before it counts as slow, so that the pool may start another worker.
	slowAfter = 200 * time.Millisecond
	// starveAfter is how long a small transaction may wait for a worker before a long-running one is aborted to free its worker.
	starveAfter = time.Second
)

// bulky reports whether the job is expected to occupy a worker for long: it applies DDL or a large transaction, or keeps table locks in the worker's
// session for a transaction that is still open on another node (a reservation).
func (j *applyJob) bulky() bool {
	return j.reservation != nil || j.ahead != nil || j.Payload.Spill != "" || j.Payload.Has(mtm.PayloadDDL)
}

// wanted returns how many workers one database may have now: HotWorkers, plus one for each blocked or slow worker. The caller holds a.mu.
func (a *Applier) wanted() int {
	slow := 0
	for _, job := range a.running {
		if !job.blocked && time.Since(job.started) >= slowAfter {
			slow++
		}
	}
	return min(a.maxWorkers(), a.cfg.HotWorkers+a.blocked+slow)
}

// retire stops the idle workers beyond Config.HotWorkers. The workers whose sessions have run the most jobs stay, and get the next jobs, because
// with a thousand tables a new session needs thousands of transactions to fill its caches. The caller holds a.mu.
func (a *Applier) retire() {
	a.ceiling = 0 // Lift the limit that a refused connection put on the number of workers, since PostgreSQL may have free ones again.
	slices.SortStableFunc(a.idle, func(x, y *applyWorker) int { return cmp.Compare(x.begun, y.begun) })
	a.dismiss(func(w *applyWorker) bool { return a.in[w.database] > a.cfg.HotWorkers })
}

// admitsBulky reports whether a job that is expected to be slow may start while leaving enough workers for small jobs. It holds such a job back only
// while another slow job is making progress, so the wait always ends. The caller holds a.mu.
func (a *Applier) admitsBulky() bool {
	working := 0
	for _, job := range a.running {
		if !job.blocked && (job.bulky() || time.Since(job.started) >= slowAfter) {
			working++
		}
	}
	return working == 0 || working+a.blocked < a.maxWorkers()-max(1, a.maxWorkers()/10)
}

// nextFor returns the queue index of the job that a free worker in database should take, or -1. That is the database's first job that may start, or,
// if the pool is full, the oldest such job of any database. The caller holds a.mu.
func (a *Applier) nextFor(database mtm.DatabaseID) int {
	full := a.workers >= a.maxWorkers()
	if len(a.queue) > 0 && !full && !a.queue[0].bulky() && a.queue[0].Payload.Database == database {
		return 0
	}
	next, admits := -1, len(a.queue) > 0 && a.admitsBulky()
	for i, job := range a.queue {
		if (admits || !job.bulky()) && (full || job.Payload.Database == database) && (next < 0 || full && job.older(a.queue[next])) {
			next = i
		}
	}
	return next
}

// relieve aborts one of the remote transactions that are being applied, if a small one is starving in the queue because every worker has been busy
// for long. It picks the youngest, and prefers a small one to a bulky one, whose work would cost more to repeat. The caller holds a.mu.
func (a *Applier) relieve() {
	if a.workers < a.maxWorkers() || len(a.idle)+a.freed > 0 || !a.starves() {
		return
	}
	var victim *applyJob
	for _, job := range a.running {
		switch {
		// This worker may be free soon, so no remote transaction needs to be aborted to make room for a queued one.
		case job.IsCancelled() || time.Since(job.started) < starveAfter:
			return
		case job.insists, job.reservation != nil, job.ahead != nil:
		case victim == nil, victim.bulky() && !job.bulky(), victim.bulky() == job.bulky() && victim.older(job):
			victim = job
		}
	}
	// Abort a remote transaction to free a worker for the queue, but never the only one being applied, so that the oldest
	// transaction can always finish.
	if victim != nil && len(a.running) > 1 {
		a.crowdOut(victim)
	}
}

func (a *Applier) starves() bool {
	for _, job := range a.queue {
		if !job.bulky() {
			return time.Since(job.queued) >= starveAfter
		}
	}
	return false
}

// crowdOut aborts a remote transaction that is being applied, to free its worker for a queued one. The transaction fails with a conflict error
// (40001), so that it can be retried. The caller holds a.mu.
func (a *Applier) crowdOut(job *applyJob) {
	job.crowded.Store(true)
	job.Cancelled.Store(true)
	job.probe = time.Time{}
	await.Signal(a.look)
}
