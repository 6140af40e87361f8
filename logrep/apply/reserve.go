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

// A Reservation holds table locks on this node for a transaction that is still open on another node. It occupies a worker, which later
// applies the transaction's payload under those locks. A reservation only affects who waits for whom: the payload takes every lock
// that it needs, with or without one.
//
// The locks are taken in numbered steps, one per statement of the client. The methods are safe for concurrent use.
type Reservation struct {
	applier *Applier
	owner   mtm.LockOwner
	ageOf   func(wall uint64) uint64
	orders  chan reserveOrder
	// yield makes a replicated transaction pass the table locks that this node holds in advance for a client of another node, for example before DDL.
	// The worker that holds them releases those of the client's last statement, and requests them again.
	yield chan struct{}
	// payload is signaled when the changes of the transaction for which the tables are locked have arrived, so that the worker can apply them.
	payload chan struct{}
	closed  chan struct{} // closed is closed when the remote transaction no longer needs its table locks on this node.
	ended   chan struct{} // ended is closed when the worker that holds the remote transaction's table locks accepts no more lock requests.
	close   func()

	// Applier.mu guards worker and the fields after it.
	worker *applyWorker // worker holds the table locks in its session. It is nil until a worker is free.
	// gid is the cluster-wide name of the transaction for which the tables are locked. It is known only once that transaction begins to commit.
	gid mtm.GID
	job *applyJob // job applies the changes of the transaction for which the tables are locked. It is nil until they arrive.
	// asked is when a client of another node last had this node lock tables for one of its statements. The request gives way to conflicting
	// transactions that are older than this time, and to younger ones only during yieldToAllPeriod.
	asked  time.Time
	passes map[mtm.GID]int
}

// reserveOrder is a request to the worker that holds table locks for a remote transaction. Each statement of that transaction is a numbered step. The
// worker releases the locks of step and all later ones, and then locks tables, if any, as that step.
type reserveOrder struct {
	step      int
	tables    []mtm.TableLock
	nowait    bool
	withdrawn <-chan struct{}
	done      chan *mtm.Error // done receives the lock request's error, or nil. It is buffered, so that the worker never blocks.
}

const (
	// yieldToAllPeriod is how long a table lock that was just requested for a remote client gives way to every replicated transaction that it blocks.
	// After that it gives way only to older transactions, so that writers cannot starve it.
	yieldToAllPeriod = 250 * time.Millisecond
	// maxPasses bounds how often this node releases and retakes the table locks that it holds for the last statement of another node's client, to
	// unblock the same replicated transaction. That never helps if the transaction waits for the locks of an earlier statement, which are kept.
	maxPasses = 16
)

// Reserve begins to hold table locks in the main database for the remote client session owner. The caller must Close the reservation. Reserve fails
// if half of the workers already hold one. ageOf converts a local start time, in microseconds since 1970, to a transaction age.
func (a *Applier) Reserve(owner mtm.LockOwner, ageOf func(wall uint64) uint64) (*Reservation, error) {
	return a.ReserveIn(mtm.HomeDatabase, owner, ageOf)
}

// ReserveIn is like Reserve, but holds the table locks in the given database.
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

// Reservations maps each PostgreSQL process that holds or awaits reserved table locks to the remote client session on whose behalf it does so.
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

// Lock locks tables on this node for one statement, numbered step, of a transaction on another node. It first releases the locks of that step and all
// later ones, since the caller reuses the numbers of statements that were undone. It fails with 55P03 if nowait is set and a lock is not available,
// or with 40P01 on a deadlock. A nil result does not guarantee the locks: ctx or the reservation may have ended, or a table may be missing.
func (r *Reservation) Lock(ctx context.Context, step int, tables []mtm.TableLock, nowait bool) *mtm.Error {
	if nowait { // The same transaction's rows may be applied here already, and their locks must not make NOWAIT fail.
		r.applier.abortEarlyStarts()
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

// Bind records that the remote transaction for which r holds table locks commits under the name gid, so that its changes are
// applied by the worker that holds those locks.
func (r *Reservation) Bind(gid mtm.GID) {
	r.applier.mu.Lock()
	defer r.applier.mu.Unlock()
	r.gid = gid
}

// Close releases the table locks that this node holds for a transaction of another node. If that transaction's changes are already being applied
// under them, they stay until it commits or rolls back. Close does not block.
func (r *Reservation) Close() { r.close() }

// handOver passes job to the worker that holds table locks for its transaction, and reports whether there is such a worker. The caller holds a.mu.
func (a *Applier) handOver(job *applyJob) bool {
	for _, r := range a.reserved {
		if job.carries(r.gid) && r.worker != nil && r.job == nil {
			r.job = job
			a.blocked--
			job.started = time.Now()
			job.probe = job.started.Add(a.cfg.Grace)
			a.running[r.worker] = job // From here on, the lock monitor treats the worker's lock waits as conflicts of job.
			await.Signal(r.payload)
			await.Signal(a.look)
			return true
		}
	}
	return false
}

// behindReservation reports whether process pid, which blocks the replicated transaction job, holds table locks for a client of another node (a
// reservation). If so, it resolves the conflict. The locks are released for good if job may be committed elsewhere, and for a moment if letsPass
// allows it. Otherwise job fails.
//
// Waiting would deadlock: the client needs its table locks on all nodes, and on job's own node, job holds the conflicting lock.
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

// letsPass reports whether the table locks that this node holds for the last statement of another node's client should be released for a moment, to
// unblock the replicated transaction job, and counts each release. That statement has not run yet, since it waits for the same lock on job's own
// node. Releasing is safe, because the client's changes take their locks again when they are applied. The caller holds Applier.mu.
func (r *Reservation) letsPass(job *applyJob) bool {
	older := job.age < r.ageOf(uint64(r.asked.UnixMicro()))
	if r.passes == nil || r.passes[job.GID] >= maxPasses || !older && time.Since(r.asked) > yieldToAllPeriod {
		return false
	}
	r.passes[job.GID]++
	return true
}
