package apply

import (
	"context"
	"fmt"
	"sync"
	"time"

	"mtm"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/executor"
)

// A Reservation holds table locks on this node for a transaction that is still open on another. It occupies a worker, which later applies
// the transaction's payload under those locks. It only orders waits: the payload takes every lock that it needs, with or without one.
//
// Its locks are taken in numbered steps, one per statement of the client. Its methods are safe for concurrent use.
type Reservation struct {
	applier *Applier
	owner   mtm.LockOwner
	ageOf   func(wall uint64) uint64
	orders  chan reserveOrder
	yield   chan struct{} // the last step is to let an applier pass
	payload chan struct{} // job is set
	closed  chan struct{} // the caller needs it no more
	ended   chan struct{} // its worker takes no more orders
	close   func()

	// These belong to Applier.mu.
	worker *applyWorker // nil before one has taken it
	gid    mtm.GID      // of the transaction, once it commits
	job    *applyJob    // its payload
	asked  time.Time    // when the last step was requested
	passes map[mtm.GID]int
}

// reserveOrder drops the steps from step on, and then takes tables as that step, if there are any.
type reserveOrder struct {
	step      int
	tables    []mtm.TableLock
	nowait    bool
	withdrawn <-chan struct{}
	done      chan *mtm.Error // has room for one
}

const (
	// reserveCourtesy is for how long a new step lets every applier pass. Afterwards only older transactions pass, so that writers cannot starve it.
	reserveCourtesy = 250 * time.Millisecond
	// maxPasses bounds how often a step gives way to one transaction, which may be waiting for an earlier step.
	maxPasses = 16
)

// Reserve begins a reservation for the session owner. The caller must Close it. It fails if half of the workers hold one already.
// ageOf gives the age of a transaction that began here at wall, in microseconds since 1970.
func (a *Applier) Reserve(owner mtm.LockOwner, ageOf func(wall uint64) uint64) (*Reservation, error) {
	return a.ReserveIn(mtm.HomeDatabase, owner, ageOf)
}

// ReserveIn is Reserve in any database.
func (a *Applier) ReserveIn(database mtm.DatabaseID, owner mtm.LockOwner, ageOf func(wall uint64) uint64) (*Reservation, error) {
	r := &Reservation{
		applier: a, owner: owner, ageOf: ageOf, orders: make(chan reserveOrder), yield: make(chan struct{}, 1), payload: make(chan struct{}, 1),
		closed: make(chan struct{}), ended: make(chan struct{}),
	}
	r.close = sync.OnceFunc(func() { close(r.closed) })
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.reserved) >= a.maxWorkers()/2 {
		return nil, fmt.Errorf("node %d holds table locks for %d transactions already: raise max_workers", a.cfg.Node, len(a.reserved))
	}
	a.reserved = append(a.reserved, r)
	a.queue = append(a.queue, &applyJob{Job: executor.Job{Payload: mtm.Payload{Database: database}}, reservation: r, queued: time.Now()})
	a.dispatch()
	return r, nil
}

// Reservations maps the PostgreSQL processes that hold or await reserved locks to the sessions that they stand for.
func (a *Applier) Reservations() map[uint32]mtm.LockOwner {
	a.mu.Lock()
	defer a.mu.Unlock()
	owners := make(map[uint32]mtm.LockOwner, len(a.reserved))
	for _, r := range a.reserved {
		if r.worker != nil {
			owners[r.worker.pid] = r.owner
		}
	}
	return owners
}

// Lock waits until the tables are locked, as step number step; that step and later ones are released first. The error is 55P03 if nowait
// is set and a lock is taken, or 40P01. Without an error nothing may be locked: ctx or the reservation has ended, or a table is missing.
func (r *Reservation) Lock(ctx context.Context, step int, tables []mtm.TableLock, nowait bool) *mtm.Error {
	if nowait { // the transaction's own early start must not refuse it
		r.applier.clearAhead()
	}
	o := reserveOrder{step: step, tables: tables, nowait: nowait, withdrawn: ctx.Done(), done: make(chan *mtm.Error, 1)}
	select {
	case r.orders <- o:
		return <-o.done
	case <-r.ended:
	case <-ctx.Done():
	}
	return nil
}

// Bind says that the transaction commits as gid: its Apply is to use this reservation.
func (r *Reservation) Bind(gid mtm.GID) {
	r.applier.mu.Lock()
	defer r.applier.mu.Unlock()
	r.gid = gid
}

// Close releases the locks, unless the payload has taken them over. It does not block.
func (r *Reservation) Close() { r.close() }

// handOver gives job to the worker of its reservation, and reports whether there is one. Caller holds mu.
func (a *Applier) handOver(job *applyJob) bool {
	for _, r := range a.reserved {
		if job.carries(r.gid) && r.worker != nil && r.job == nil {
			r.job = job
			a.blocked--
			job.started = time.Now()
			job.probe = job.started.Add(a.cfg.Grace)
			a.running[r.worker] = job // from here on, what the worker waits for is a conflict of the job
			await.Signal(r.payload)
			await.Signal(a.look)
			return true
		}
	}
	return false
}

// behindReservation settles the wait of job for the process pid, and reports whether that holds a reservation.
//
// The job's transaction has its lock on its origin, so the reservation's owner is still waiting there. One of the two must give way.
func (m *lockMonitor) behindReservation(job *applyJob, pid uint32) bool {
	m.mu.Lock()
	var r *Reservation
	for _, other := range m.reserved {
		if other.worker != nil && other.worker.pid == pid {
			r = other
		}
	}
	passes := r != nil && r.letsPass(job)
	m.mu.Unlock()
	switch {
	case r == nil:
		return false
	case job.insists:
		r.Close()
	case passes:
		await.Signal(r.yield)
	default:
		m.refuse(job, mtm.LostTo(m.cfg.Node, mtm.Winner{LockOwner: r.owner}, "holds a table lock"))
	}
	return true
}

// letsPass reports whether the last step gives way to job, and counts that. Caller holds Applier.mu.
func (r *Reservation) letsPass(job *applyJob) bool {
	older := job.age < r.ageOf(uint64(r.asked.UnixMicro()))
	if r.passes == nil || r.passes[job.GID] >= maxPasses || !older && time.Since(r.asked) > reserveCourtesy {
		return false
	}
	r.passes[job.GID]++
	return true
}
