package apply

import (
	"cmp"
	"slices"
	"time"

	"mtm"
	"mtm/logrep/internal/await"
)

// The pool has Config.HotWorkers for quick work, and one more for each worker that waits for a lock or is slow, up to Config.MaxWorkers.
// Small transactions go on at that bound too, by two rules:
//
//   - Jobs that are expected to be slow leave them a tenth of the workers, and stay queued meanwhile.
//   - If the pool fills up all the same, a job that has had its worker for long is refused.

const (
	slowAfter   = 200 * time.Millisecond // a job that has run for so long is slow
	starveAfter = time.Second            // a small job waits for so long before another is refused for it
)

// bulky reports whether the job is expected to keep a worker for long.
func (j *applyJob) bulky() bool {
	return j.reservation != nil || j.ahead != nil || j.Payload.Spill != "" || j.Payload.Has(mtm.PayloadDDL)
}

// wanted is how many workers a database may have now. Caller holds mu.
func (a *Applier) wanted() int {
	slow := 0
	for _, job := range a.running {
		if !job.blocked && time.Since(job.started) >= slowAfter {
			slow++
		}
	}
	return min(a.maxWorkers(), a.cfg.HotWorkers+a.blocked+slow)
}

// retire ends the idle workers beyond Config.HotWorkers. The workers whose sessions have done the most jobs stay, and get the next jobs: in
// an application with a thousand tables, a new session needs thousands of transactions to fill its caches. Caller holds mu.
func (a *Applier) retire() {
	a.ceiling = 0 // PostgreSQL may have room again
	slices.SortStableFunc(a.idle, func(x, y *applyWorker) int { return cmp.Compare(x.begun, y.begun) })
	a.dismiss(func(w *applyWorker) bool { return a.in[w.database] > a.cfg.HotWorkers })
}

// admitsBulky reports whether a bulky job may start. It is kept waiting only for jobs that are at work, and so end without it. Caller
// holds mu.
func (a *Applier) admitsBulky() bool {
	working := 0
	for _, job := range a.running {
		if !job.blocked && (job.bulky() || time.Since(job.started) >= slowAfter) {
			working++
		}
	}
	return working == 0 || working+a.blocked < a.maxWorkers()-max(1, a.maxWorkers()/10)
}

// nextFor is the place of the job that the next worker in a database takes, or -1: the first of that database that may start. If there
// cannot be more workers, it is the oldest of any database. Caller holds mu.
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

// relieve refuses one job if a small one has starved because every worker is taken for long: the youngest, and a small one rather than
// a bulky one, whose work is worth more. Caller holds mu.
func (a *Applier) relieve() {
	if a.workers < a.maxWorkers() || len(a.idle) > 0 || !a.starves() {
		return
	}
	var victim *applyJob
	for _, job := range a.running {
		switch {
		case job.IsCancelled() || time.Since(job.started) < starveAfter: // a worker may soon be free
			return
		case job.insists, job.reservation != nil, job.ahead != nil:
		case victim == nil, victim.bulky() && !job.bulky(), victim.bulky() == job.bulky() && victim.older(job):
			victim = job
		}
	}
	if victim != nil && len(a.running) > 1 { // so the oldest gets on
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

// crowdOut refuses a running job, to free its worker. Caller holds mu.
func (a *Applier) crowdOut(job *applyJob) {
	job.crowded.Store(true)
	job.Cancelled.Store(true)
	job.probe = time.Time{}
	await.Signal(a.look)
}
