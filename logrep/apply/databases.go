package apply

import (
	"context"
	"slices"
	"sync"
	"time"

	"mtm/internal/mtm"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/executor"
	"mtm/logrep/payload"
)

// One worker pool serves all databases, so that Config.MaxWorkers bounds their total and the lock monitor knows every worker. A worker stays in its
// database unless the pool is full.

const (
	// idleLimit is how long an apply worker or a finisher outside the main database may be idle before it closes its session, unless it is the last
	// one there. The last apply worker stays until Vacate, or for lastIdleLimit.
	idleLimit     = 5 * time.Second
	lastIdleLimit = time.Hour
	// cancelCheck is how often a worker that is creating, renaming or dropping a database checks whether that transaction has been cancelled.
	cancelCheck = 20 * time.Millisecond
)

// hasRoom reports whether the pool may start another worker for database. The caller holds a.mu.
func (a *Applier) hasRoom(database mtm.DatabaseID) bool {
	return a.workers < a.maxWorkers() && a.in[database] < a.wanted()
}

// understaffed returns the queue index of a job for which a new worker should be started, or -1. The caller holds a.mu.
func (a *Applier) understaffed() int {
	for i, job := range a.queue {
		database := job.Payload.Database
		if i > 0 && database == a.queue[i-1].Payload.Database || !a.hasRoom(database) {
			continue
		}
		if next := a.nextFor(database); next >= 0 {
			return next
		}
	}
	return -1
}

// idleFor returns the index in Applier.idle of the worker that should take a job in database: the last one there, or else fallback, which must
// then log in again. The caller holds a.mu.
func (a *Applier) idleFor(database mtm.DatabaseID, fallback int) int {
	for i := fallback; i >= 0; i-- {
		if a.idle[i].database == database {
			return i
		}
	}
	return fallback
}

// move assigns worker w to database, and updates the worker counts per database. The caller holds a.mu.
func (a *Applier) move(w *applyWorker, database mtm.DatabaseID) {
	if w.database != database {
		a.leave(w)
		w.database = database
		a.in[database]++
	}
}

func (a *Applier) leave(w *applyWorker) {
	if a.in[w.database]--; a.in[w.database] <= 0 {
		delete(a.in, w.database)
	}
}

func (a *Applier) remove(w *applyWorker) {
	a.leave(w)
	a.workers--
}

// dismiss stops each idle worker for which goes returns true, checking them in the order of Applier.idle. The caller holds a.mu.
func (a *Applier) dismiss(goes func(*applyWorker) bool) {
	a.idle = slices.DeleteFunc(a.idle, func(w *applyWorker) bool {
		if !goes(w) {
			return false
		}
		close(w.jobs)
		a.remove(w)
		return true
	})
	a.dispatch()
}

// Vacate stops the idle apply workers of a database, which closes their connections to it.
func (a *Applier) Vacate(database mtm.DatabaseID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.dismiss(func(w *applyWorker) bool { return w.database == database })
}

// arrange fails if job's database is being dropped. If job creates, renames or drops a database, arrange does the work that cannot run in a
// transaction, such as copying the template. The caller must call done after it has tried to apply the job.
func (a *Applier) arrange(ctx context.Context, job *applyJob) (done func(), err error) {
	if a.cfg.Databases == nil {
		return func() {}, nil
	}
	if refusal := a.cfg.Databases.Refusal(job.Payload.Database); refusal != nil {
		return nil, refusal
	}
	order, orders := payload.DatabaseOrder(job.Payload)
	if !orders {
		return func() {}, nil
	}
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watcher.Go(func() {
		defer cancel()
		for !job.IsCancelled() && await.Sleep(ctx, cancelCheck) == nil {
		}
	})
	if done, err = a.cfg.Databases.Arrange(ctx, job.GID, order); err != nil && job.IsCancelled() {
		return nil, executor.ErrCancelled
	}
	return done, err
}
