package apply

import "cmp"

// When PostgreSQL refuses a connection for a new apply worker, the pool lowers its limit on workers, and so stops growing. The periodic cleanup of
// idle workers (retire) lifts that limit, since PostgreSQL may have free connections again by then.

const (
	codeTooManyConnections = "53300"
	// workersReleasedWhenFull is how many workers exit when PostgreSQL runs out of connections, because finishing prepared
	// transactions needs connections too.
	workersReleasedWhenFull = 4
)

// maxWorkers returns the current limit of the pool: Config.MaxWorkers, or less while PostgreSQL is out of connections. The caller holds a.mu.
func (a *Applier) maxWorkers() int { return cmp.Or(a.ceiling, a.cfg.MaxWorkers) }

// doWithout removes the new worker w, which PostgreSQL has refused a connection, and lowers the pool's limit. It returns false and keeps w if no
// connected worker could do its work.
func (a *Applier) doWithout(w *applyWorker) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	connected := a.connected()
	if connected == 0 {
		return false
	}
	a.remove(w)
	if a.ceiling == 0 {
		a.ceiling = a.workers - min(workersReleasedWhenFull, connected/2)
		a.cfg.Log.Warn("PostgreSQL has no connection for another apply worker: raise max_connections", "workers", a.ceiling)
	}
	a.ceiling, a.spare, a.warming = min(a.ceiling, a.workers), 0, false
	a.dismiss(func(*applyWorker) bool { return a.workers > a.ceiling })
	return true
}

// connected counts the workers that have a session and can apply queued transactions. That excludes those that hold locks or apply rows for a
// transaction that is still open on another node. The caller holds a.mu.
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
