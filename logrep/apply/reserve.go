package apply

import (
	"context"
	"fmt"
	"sync"
	"time"

	"mtm/internal/mtm"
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
	// yield is signaled when table locks held for another node's client, as before DDL, block a committing transaction that should go first. The
	// worker then releases the locks of the client's last statement, and queues for them again behind that transaction.
	yield chan struct{}
	// payload is signaled when the changes of the transaction for which the tables are locked have arrived, so that the worker can apply them.
	payload chan struct{}
	closed  chan struct{} // closed is closed when the remote transaction no longer needs its table locks on this node.
	ended   chan struct{} // ended is closed when the worker that holds the remote transaction's table locks accepts no more lock requests.
	close   func()

	// Applier.mu guards worker and the fields after it.
	worker *applyWorker // worker holds the remote transaction's table locks in its session. It is nil until a worker is free.
	// gid is the cluster-wide name of the transaction for which the tables are locked. It is known only once that transaction begins to commit.
	gid mtm.GID
	job *applyJob // job applies the changes of the transaction for which the tables are locked. It is nil until they arrive.
	// asked is when another node's client last had tables locked here. Those locks are released and requested again if they block a committing
	// transaction that is older than this time, or any during the first yieldToAllPeriod.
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
	// maxPasses bounds how often table locks taken for the last statement of another node's client, such as DDL, are released and retaken to unblock
	// one committing transaction. That transaction then fails, since it may be waiting for an earlier statement's locks, which are kept.
	maxPasses = 16
)

// Reserve assigns a worker to hold table locks in the main database for owner, a client of another node, which requests them with Lock. The caller
// must Close the result. Reserve fails if half of the workers are so assigned. ageOf converts a local time, in microseconds since 1970, to the
// timestamp that ranks transactions in conflicts.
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

// Reservations maps each PostgreSQL process that takes table locks here for a client of another node, as before DDL, to that client's session.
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

// Lock locks tables here for statement number step of another node's transaction, after releasing the locks of that and later statements, which were
// undone. It fails with 55P03 if nowait is set and a lock is not available, or with 40P01 on a deadlock. It returns nil without the locks if ctx or r
// has ended or a table is missing. That is safe, because the changes take their own locks when they are applied.
func (r *Reservation) Lock(ctx context.Context, step int, tables []mtm.TableLock, nowait bool) *mtm.Error {
	if nowait { // Roll back rows applied ahead of their COMMIT: they may be this transaction's own, and their locks would make NOWAIT fail.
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

// Close releases the table locks that this node took in advance for another node's transaction, as before DDL. If the session that holds them is
// already applying that transaction, they stay until it commits or rolls back. Close does not block.
func (r *Reservation) Close() { r.close() }

// handOver passes job to the worker that holds table locks for its transaction, and reports whether there is such a worker. The caller holds a.mu.
func (a *Applier) handOver(job *applyJob) bool {
	for _, r := range a.reserved {
		if job.carries(r.gid) && r.worker != nil && r.job == nil {
			r.job = job
			a.blocked--
			job.started = time.Now()
			job.probe = job.started.Add(a.cfg.Grace)
			a.running[r.worker] = job // If the worker now waits for a lock, job or the lock's holder may be aborted.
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

// letsPass reports whether to release for a moment the table locks that block the committing transaction job, and counts that against maxPasses. They
// are held here for another node's client, whose statement needs them on all nodes, and so is itself waiting for job on job's node. Releasing is
// safe, because the client's changes lock again when they are applied. The caller holds Applier.mu.
func (r *Reservation) letsPass(job *applyJob) bool {
	older := job.age < r.ageOf(uint64(r.asked.UnixMicro()))
	if r.passes == nil || r.passes[job.GID] >= maxPasses || !older && time.Since(r.asked) > yieldToAllPeriod {
		return false
	}
	r.passes[job.GID]++
	return true
}
