package apply

import (
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"mtm/internal/mtm"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/executor"
	"mtm/logrep/nodestate"
)

// An early start applies the rows of a large transaction while that transaction is still running on another node, which streams them into a file here
// (the spill file). A worker applies them in an open local transaction, and never prepares them by itself. Transactions that they depend on may not
// have committed here yet, so any missing row or object is an error (mtm.PayloadEarly). At COMMIT, the Apply call for the same file adopts the early
// start, and continues from its position. In case of any doubt the early start is rolled back, and Apply begins from the first row.
//
// The goroutine that resolves the workers' lock conflicts (lockMonitor) does not know an early start until it is adopted, so an early start wins no
// conflict. It is rolled back as soon as any session waits for one of its locks.

// AheadOutcome is how an early start (applying a remote transaction's rows before it commits) ended. Every outcome but AheadAdopted
// means that the rows were rolled back.
type AheadOutcome string

// These are the ways in which an early start, which applies a remote transaction's rows before its commit, can end.
const (
	// AheadAdopted means that the rows applied before the remote transaction's COMMIT were kept, and the transaction was prepared with them.
	AheadAdopted AheadOutcome = "adopted"
	// AheadAborted means that rows applied in advance were discarded, because their own node rolled the transaction back or stopped sending it.
	AheadAborted AheadOutcome = "aborted"
	// AheadBlocked means that a worker stopped applying a still running remote transaction, because it waited too long for a lock.
	AheadBlocked AheadOutcome = "blocked"
	// AheadBlocking means that rows applied in advance were rolled back to free a lock for another session. They are applied again at COMMIT.
	AheadBlocking AheadOutcome = "blocking"
	// AheadCrowded means that no apply worker was free to apply a remote transaction's rows before its COMMIT.
	AheadCrowded AheadOutcome = "crowded"
	// AheadDDL means that this node gave up applying a remote transaction's rows while the transaction still ran on its own node. Either DDL ended
	// here after the first rows were applied, which may have changed their tables, or the transaction has DDL or does not begin with row changes.
	AheadDDL AheadOutcome = "ddl"
	// AheadFailed means that applying a remote transaction before its COMMIT hit an error, such as a row that is not visible here yet.
	AheadFailed AheadOutcome = "failed"
	// AheadGeneration means that rows applied before their transaction's COMMIT were rolled back, because the set of committing nodes (the
	// generation) changed, or the transaction's own node is unreachable.
	AheadGeneration AheadOutcome = "generation"
	// AheadIdle means that rows applied in advance were rolled back, because neither more rows nor the request to prepare them arrived for too long.
	AheadIdle AheadOutcome = "idle"
	// AheadSavepoint means that a still running remote transaction rolled back to a savepoint, undoing rows that this node had applied in advance.
	AheadSavepoint AheadOutcome = "savepoint"
)

// AheadOutcomes returns every possible value of AheadOutcome.
func AheadOutcomes() []AheadOutcome {
	return []AheadOutcome{
		AheadAdopted, AheadAborted, AheadBlocked, AheadBlocking, AheadCrowded, AheadDDL, AheadFailed, AheadGeneration, AheadIdle, AheadSavepoint,
	}
}

// Growing describes the changes (payload) of a large transaction that another node is sending while the transaction still runs there, so that this
// node can apply them in advance. Its callbacks must not block.
type Growing struct {
	Origin mtm.NodeID
	// Gen numbers the set of committing nodes (the generation) in which this node is online. A transaction that commits in another generation cannot
	// use the rows that were applied in advance.
	Gen   uint64
	Spill string // Spill is this node's name for the file that receives the remote transaction's changes.
	Open  func(spill string) (io.ReadCloser, error)
	// Idle is how long a worker may wait for more rows of the still running remote transaction before it rolls back those applied so far.
	Idle time.Duration
	// Valid reports whether a transaction that still runs on node Origin can commit with the rows that this node applies in advance:
	// Origin is reachable, and this node is online with the set of committing nodes that it had when the rows began to arrive (Gen). If
	// not, the rows are rolled back.
	Valid func() bool
	Done  func(AheadOutcome) // Done is called once, when the applied rows have been rolled back or prepared.
}

// maxAhead is how many still running remote transactions a node may apply at once. They may also use at most a quarter of the workers.
const maxAhead = 4

// earlyStarts tracks the remote transactions that an Applier is applying before they commit. Applier.mu guards its fields.
type earlyStarts struct {
	open  []*earlyStart // open lists the still running remote transactions that a worker is applying in advance, or that are queued for a worker.
	begun uint64
	// look wakes the goroutine that polls the lock waits of transactions applied before their commit, when another such transaction begins.
	look chan struct{}
}

// earlyStart is the state of one large remote transaction whose rows are applied while it still runs on its origin. It implements mtm.Follower,
// through which the writer of the spill file reports new data.
type earlyStart struct {
	Growing
	interrupter // the aheadWatcher's

	applier *Applier
	// tables is the cache of table definitions when the first rows were to be applied. DDL replaces the node's cache, so a different pointer shows
	// that the rows may have been applied to outdated definitions.
	tables *nodestate.State
	// early is the placeholder job under which the worker applies rows until the transaction reaches COMMIT on its node, and the real job takes over.
	// Cancelling early rolls those rows back.
	early executor.Job
	size  atomic.Int64
	// applying is set while the worker may be running a statement for this transaction. Only then does aborting it need a cancel signal.
	applying atomic.Bool
	// news is set when the worker must handle an event before it reads more rows: a rollback to a savepoint, the end of the transaction's changes,
	// the request to prepare them, or a cancellation.
	news atomic.Bool
	wake chan struct{} // wake has capacity 1, and wakes the worker when it waits for rows.
	// released is closed when the local transaction that applies a still running remote transaction's rows is rolled back or prepared. After a
	// rollback, its locks are then free. The callback Growing.Done is called afterwards.
	released chan struct{}

	mu sync.Mutex
	// rolledBack lists the subtransactions that the remote transaction has rolled back, and of which the apply worker has not learned yet.
	rolledBack []uint32
	complete   bool

	// Applier.mu guards worker, job and outcome. Rows that were applied before their remote transaction reached COMMIT are either kept, when its node
	// asks to prepare it (job is set), or rolled back (outcome is set), never both.
	worker *applyWorker // worker applies the still running transaction's rows. It is nil while none is free.
	// job is the request to prepare the complete transaction, once it has taken over the rows applied in advance. Until then it is nil.
	job     *applyJob
	outcome AheadOutcome // outcome is why the rows applied before the transaction's commit are being rolled back, or empty if they are not.
}

// Ahead begins to apply a large transaction that still runs on another node, from the file that receives its changes. The caller reports the file's
// growth to the returned Follower, which applies the new rows. Ahead returns nil if too many such transactions are being applied.
func (a *Applier) Ahead(g Growing) mtm.Follower {
	e := &earlyStart{Growing: g, applier: a, tables: a.cfg.Catalog.Current(), wake: make(chan struct{}, 1), released: make(chan struct{})}
	a.mu.Lock()
	room := len(a.ahead.open) < min(maxAhead, a.maxWorkers()/4)
	if room {
		a.ahead.begun++
		// The transaction gets its cluster-wide name (GID) only at COMMIT, so make one up. Gen stays 0, which no real GID has.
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

// alert wakes the worker that applies a still running remote transaction. Before it reads more rows, the worker then checks whether the transaction
// has rolled back to a savepoint, is to be prepared, or was cancelled.
func (e *earlyStart) alert() {
	e.news.Store(true)
	await.Signal(e.wake)
}

// giveUp makes the worker roll back the rows that it has applied for a transaction still running on another node, and records why. It does nothing
// once that node has asked to prepare the transaction and the worker has been assigned to complete it with those rows.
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

// adopt hands job, a complete remote transaction, to the worker that began to apply its rows before its commit, so that they need not be applied
// again. It reports whether there is such a worker whose rows are still usable. The caller holds a.mu.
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
	// While the transaction still ran on its own node, this worker gave way in every lock conflict. Now that the transaction (job) is committing,
	// register it, so that it can win conflicts too.
	a.running[e.worker] = job
	e.alert()
	await.Signal(a.look)
	return true
}

// obstacle returns why the rows that were applied in advance (e), to speed up a large remote transaction's commit, cannot be kept now that it is to
// be prepared (job), or "" if they can. The caller holds Applier.mu.
//
// All DDL that preceded the transaction on its own node has finished here by now. So if none has ended since the first row was applied, the tables
// had the same definitions here as there.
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

// outdated returns why the rows that e has applied before their transaction's commit must be rolled back: the set of committing nodes, the link to
// the transaction's own node or a table definition has changed since e began. Otherwise it returns "".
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

// abortEarlyStarts rolls back the rows applied in advance for all remote transactions that are not being prepared yet, and waits until their locks
// are released. It precedes a NOWAIT lock request, which would fail on those locks instead of waiting for them.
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
