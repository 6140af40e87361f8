package apply

import (
	"context"
	"slices"
	"sync"
	"time"

	"mtm"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/executor"
	"mtm/logrep/internal/payload"
)

// One pool serves all databases, so that Config.MaxWorkers bounds them together, and the monitor knows every worker. A worker keeps to its
// database, unless the pool is full.

const (
	idleLimit   = 5 * time.Second       // then a worker ends, unless it is in the home database
	cancelCheck = 20 * time.Millisecond // how often an order that is being arranged is checked for being cancelled
)

// hasRoom reports whether a database may have another worker. Caller holds mu.
func (a *Applier) hasRoom(database mtm.DatabaseID) bool {
	return a.workers < a.maxWorkers() && a.in[database] < a.wanted()
}

// understaffed is the place of a job for which a worker is to be hired, or -1. Caller holds mu.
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

// move counts w for a database. Caller holds mu.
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

// dismiss ends the idle workers that goes selects, in the order of Applier.idle. Caller holds mu.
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

// Vacate ends the idle workers of a database.
func (a *Applier) Vacate(database mtm.DatabaseID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.dismiss(func(w *applyWorker) bool { return w.database == database })
}

// arrange does what must precede the transaction of job. done follows it.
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
