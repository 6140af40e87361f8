package apply

import (
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"mtm"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/catalog"
	"mtm/logrep/internal/executor"
)

// An early start applies the rows of a large transaction while that transaction is still running on its origin. A worker applies them in an open
// local transaction, under the rules of mtm.PayloadEarly, and never prepares them by itself. The Apply call for the same spill file adopts the early
// start, and continues from its position. In case of any doubt the early start is rolled back, and Apply begins from the first row.
//
// The lock monitor does not know an early start until it is adopted, so an early start wins no conflict. It is rolled back as soon as any session
// waits for one of its locks.

// AheadOutcome is how an early start (applying a remote transaction's rows before it commits) ended. Every outcome but AheadAdopted
// means that the rows were rolled back.
type AheadOutcome string

// These are the ways in which an early start, which applies a remote transaction's rows before its commit, can end.
const (
	AheadAdopted    AheadOutcome = "adopted"    // an Apply took the early start over, and prepared the transaction
	AheadAborted    AheadOutcome = "aborted"    // the origin rolled the transaction back, or stopped sending it
	AheadBlocked    AheadOutcome = "blocked"    // the early start waited too long for a lock
	AheadBlocking   AheadOutcome = "blocking"   // another session needed a lock that the early start held
	AheadCrowded    AheadOutcome = "crowded"    // no worker was free for the early start
	AheadDDL        AheadOutcome = "ddl"        // DDL ended on this node, or the transaction has DDL or does not begin with row changes
	AheadFailed     AheadOutcome = "failed"     // an error occurred, such as a row that is not visible here yet
	AheadGeneration AheadOutcome = "generation" // the generation changed, or the origin is unreachable
	AheadIdle       AheadOutcome = "idle"       // no new rows, or no Apply, arrived for too long
	AheadSavepoint  AheadOutcome = "savepoint"  // the origin rolled back to a savepoint, undoing rows already applied here
)

// AheadOutcomes returns every possible value of AheadOutcome.
func AheadOutcomes() []AheadOutcome {
	return []AheadOutcome{
		AheadAdopted, AheadAborted, AheadBlocked, AheadBlocking, AheadCrowded, AheadDDL, AheadFailed, AheadGeneration, AheadIdle, AheadSavepoint,
	}
}

// Growing describes a payload that another node is sending while the transaction still runs there. Its callbacks must not block.
type Growing struct {
	Origin mtm.NodeID
	Gen    uint64 // Gen is the generation in which this node is online. A transaction of another generation cannot adopt the rows applied so far.
	Spill  string // Spill is this node's name for the file that receives the payload.
	Open   func(spill string) (io.ReadCloser, error)
	Idle   time.Duration      // Idle is how long the early start may wait for new rows before it is rolled back.
	Valid  func() bool        // Valid reports whether this node is still online in Gen, and can reach Origin.
	Done   func(AheadOutcome) // Done is called once, when the applied rows have been rolled back or prepared.
}

// maxAhead is how many still running remote transactions a node may apply at once. They may also use at most a quarter of the workers.
const maxAhead = 4

// earlyStarts tracks the remote transactions that an Applier is applying before they commit. Applier.mu guards its fields.
type earlyStarts struct {
	open  []*earlyStart // open lists the early starts that are queued or running.
	begun uint64
	look  chan struct{} // look wakes the aheadWatcher goroutine when an early start is added.
}

// earlyStart is the state of one large remote transaction whose rows are applied while it still runs on its origin. It implements mtm.Follower,
// through which the writer of the spill file reports new data.
type earlyStart struct {
	Growing
	applier  *Applier
	tables   *catalog.State // tables is the cache of table definitions as of the start. DDL replaces the cache.
	early    executor.Job   // early is the job that the worker runs until an Apply adopts it. Giving up cancels it.
	size     atomic.Int64
	applying atomic.Bool   // applying is set while the worker may be running a statement.
	news     atomic.Bool   // news is set when a rollback, completion, adoption or cancellation awaits the worker.
	wake     chan struct{} // wake has capacity 1, and wakes the worker when it waits for rows.
	released chan struct{} // released is closed when the transaction is rolled back or prepared, before Done is called.

	mu         sync.Mutex
	rolledBack []uint32 // rolledBack lists the aborted subtransactions that the worker has not processed yet.
	complete   bool

	// Applier.mu guards these fields. At most one of job and outcome is set.
	worker  *applyWorker // worker runs the early start. It is nil while the early start is queued.
	job     *applyJob    // job is the Apply that has adopted the early start, or nil.
	outcome AheadOutcome // outcome is why the early start was given up, or empty.
}

// Ahead begins to apply the rows of a transaction that still runs on its origin. The caller reports the growth of the spill file to the returned
// Follower. Ahead returns nil if the node is already applying too many such transactions.
func (a *Applier) Ahead(g Growing) mtm.Follower {
	e := &earlyStart{Growing: g, applier: a, tables: a.cfg.Catalog.Current(), wake: make(chan struct{}, 1), released: make(chan struct{})}
	a.mu.Lock()
	room := len(a.ahead.open) < min(maxAhead, a.maxWorkers()/4)
	if room {
		a.ahead.begun++
		// The generation is left 0, so that this GID cannot equal that of a real transaction.
		e.early.GID = mtm.GID{Origin: g.Origin, Seq: a.ahead.begun}
		e.early.Payload = mtm.Payload{Spill: g.Spill, Flags: mtm.PayloadEarly}
		a.ahead.open = append(a.ahead.open, e)
		a.queue = append(a.queue, &applyJob{ahead: e, queued: time.Now()})
		a.dispatch()
		await.Signal(a.ahead.look)
	}
	a.mu.Unlock()
	if !room {
		g.Done(AheadCrowded)
		return nil
	}
	return e
}

// Grew implements mtm.Follower.
func (e *earlyStart) Grew(size int64) {
	e.size.Store(size)
	await.Signal(e.wake)
}

// RolledBack implements mtm.Follower.
func (e *earlyStart) RolledBack(subxid uint32) {
	e.mu.Lock()
	if !e.early.IsCancelled() {
		e.rolledBack = append(e.rolledBack, subxid)
	}
	e.mu.Unlock()
	e.alert()
}

// Ended implements mtm.Follower.
func (e *earlyStart) Ended(complete bool) {
	if !complete {
		e.giveUp(AheadAborted)
		return
	}
	e.mu.Lock()
	e.complete = true
	e.mu.Unlock()
	e.alert()
}

// alert makes the worker check e for rollbacks, adoption and cancellation before it reads the next frame.
func (e *earlyStart) alert() {
	e.news.Store(true)
	await.Signal(e.wake)
}

// giveUp cancels the early start and records why, unless an Apply has adopted it already.
func (e *earlyStart) giveUp(why AheadOutcome) {
	e.applier.mu.Lock()
	defer e.applier.mu.Unlock()
	e.giveUpLocked(why)
}

func (e *earlyStart) giveUpLocked(why AheadOutcome) {
	if e.job != nil || e.outcome != "" {
		return
	}
	e.outcome = why
	e.early.Cancelled.Store(true)
	e.alert()
}

// adopt hands job to the worker that has already begun to apply its spill file, and reports whether it did. The caller holds a.mu.
func (a *Applier) adopt(job *applyJob) bool {
	i := slices.IndexFunc(a.ahead.open, func(e *earlyStart) bool { return e.Spill == job.Payload.Spill })
	if i < 0 {
		return false
	}
	e := a.ahead.open[i]
	if why := e.obstacle(job); why != "" {
		e.giveUpLocked(why)
	}
	if e.outcome != "" || e.job != nil {
		return false
	}
	e.job = job
	a.blocked--
	job.started = time.Now()
	job.probe = job.started.Add(a.cfg.Grace)
	a.running[e.worker] = job // From here on, the lock monitor treats the worker's lock waits as conflicts of job.
	e.alert()
	await.Signal(a.look)
	return true
}

// obstacle returns the reason why job cannot adopt the rows that e has applied, or "" if it can. The caller holds Applier.mu.
//
// Apply is called only after all DDL that the transaction may have seen has finished on this node. So if no DDL has ended since e began, e's rows
// were applied to the table definitions that they were written for.
func (e *earlyStart) obstacle(job *applyJob) AheadOutcome {
	a := e.applier
	switch {
	case job.GID.Origin != e.Origin || job.GID.Gen != e.Gen || job.insists || a.before[job.GID] || a.abandoned[job.GID] != nil:
		return AheadGeneration
	case job.Payload.Has(mtm.PayloadDDL) || slices.ContainsFunc(a.reserved, func(r *Reservation) bool { return job.carries(r.gid) }):
		return AheadDDL
	case e.worker == nil:
		return AheadCrowded
	}
	return e.outdated()
}

// outdated returns the reason to roll e back if the generation, the link to the origin or a table definition has changed since e
// began. Otherwise it returns "".
func (e *earlyStart) outdated() AheadOutcome {
	switch {
	case !e.Valid():
		return AheadGeneration
	case e.applier.cfg.Catalog.Current() != e.tables:
		return AheadDDL
	}
	return ""
}

// abortEarlyTimeout is the longest that abortEarlyStarts waits for the aborted transactions to release their locks.
const abortEarlyTimeout = 2 * time.Second

// abortEarlyStarts rolls back all early starts that are not adopted, and waits until their locks are released. It precedes a NOWAIT lock request,
// which would fail on those locks instead of waiting for them.
func (a *Applier) abortEarlyStarts() {
	var running []*earlyStart
	a.mu.Lock()
	for _, e := range a.ahead.open {
		if e.giveUpLocked(AheadBlocking); e.job == nil && e.worker != nil {
			running = append(running, e)
		}
	}
	a.mu.Unlock()
	limit := time.NewTimer(abortEarlyTimeout)
	defer limit.Stop()
	for _, e := range running {
		select {
		case <-e.released:
		case <-limit.C:
			return
		}
	}
}
