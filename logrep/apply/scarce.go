package apply

import "cmp"

// When PostgreSQL has no connection for another worker, the pool counts as full with those that it has, until the next retire.

const (
	codeTooManyConnections = "53300"
	giveBack               = 4 // workers that end then: what is prepared needs connections too, to be finished
)

// maxWorkers is how many workers there may be now. Caller holds mu.
func (a *Applier) maxWorkers() int { return cmp.Or(a.ceiling, a.cfg.MaxWorkers) }

// doWithout takes a new worker that has got no connection out of the pool. It reports false if no other could do its work.
func (a *Applier) doWithout(w *applyWorker) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	connected := a.connected()
	if connected == 0 {
		return false
	}
	a.remove(w)
	if a.ceiling == 0 {
		a.ceiling = a.workers - min(giveBack, connected/2)
		a.cfg.Log.Warn("PostgreSQL has no connection for another apply worker: raise max_connections", "workers", a.ceiling)
	}
	a.ceiling, a.spare, a.warming = min(a.ceiling, a.workers), 0, false
	a.dismiss(func(*applyWorker) bool { return a.workers > a.ceiling })
	return true
}

// connected counts the workers that have a session, and hold neither a reservation nor an early start. Caller holds mu.
func (a *Applier) connected() (n int) {
	for _, w := range a.idle {
		if w.pid != 0 {
			n++
		}
	}
	for w := range a.running {
		if w.pid != 0 {
			n++
		}
	}
	return n
}
