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

// An early start applies the rows of a large transaction while it still runs on its origin, in an open transaction of a worker and under
// the rules of mtm.PayloadEarly. It never prepares. The Apply of the same spill file adopts it, and goes on from where it is. On any doubt
// it is rolled back, and that Apply begins at the start.
//
// Until it is adopted it is no job: the lock monitor does not know it, so it wins no conflict. It ends when anybody waits for it.

// AheadOutcome is how an early start ended. All but AheadAdopted mean that it was rolled back.
type AheadOutcome string

// The outcomes.
const (
	AheadAdopted    AheadOutcome = "adopted"    // its transaction was prepared
	AheadAborted    AheadOutcome = "aborted"    // the origin rolled back, or stopped sending
	AheadBlocked    AheadOutcome = "blocked"    // it waited too long for a lock
	AheadBlocking   AheadOutcome = "blocking"   // somebody needed one of its locks
	AheadCrowded    AheadOutcome = "crowded"    // no worker was free for it
	AheadDDL        AheadOutcome = "ddl"        // DDL ended on this node, or the transaction has DDL or begins with something else than rows
	AheadFailed     AheadOutcome = "failed"     // an error, such as a row that is not visible yet
	AheadGeneration AheadOutcome = "generation" // the generation changed, or the origin is out of reach
	AheadIdle       AheadOutcome = "idle"       // it had nothing to apply for too long
	AheadSavepoint  AheadOutcome = "savepoint"  // rows that it applied were rolled back to a savepoint
)

// AheadOutcomes lists them all.
func AheadOutcomes() []AheadOutcome {
	return []AheadOutcome{
		AheadAdopted, AheadAborted, AheadBlocked, AheadBlocking, AheadCrowded, AheadDDL, AheadFailed, AheadGeneration, AheadIdle, AheadSavepoint,
	}
}

// Growing is a payload that another node is sending while its transaction runs. Its functions must not block.
type Growing struct {
	Origin mtm.NodeID
	Gen    uint64 // in which this node is online; a transaction of another generation adopts nothing
	Spill  string // this node's name of the file
	Open   func(spill string) (io.ReadCloser, error)
	Idle   time.Duration      // how long the early start may have nothing to apply
	Valid  func() bool        // whether this node is still online in Gen, and reaches Origin
	Done   func(AheadOutcome) // called once, when its locks are released or prepared
}

// maxAhead bounds the early starts of a node. They also take no more than a quarter of the workers.
const maxAhead = 4

// earlyStarts are those of an Applier. Its fields belong to Applier.mu.
type earlyStarts struct {
	open  []*earlyStart // queued or running
	begun uint64
	look  chan struct{} // the watcher has something to do
}

// earlyStart is one. It implements mtm.Follower for the file's writer.
type earlyStart struct {
	Growing
	applier  *Applier
	tables   *catalog.State // as it began
	early    executor.Job   // what the worker runs until the adoption; cancelled when it is given up
	size     atomic.Int64
	applying atomic.Bool   // the worker may be in a statement
	news     atomic.Bool   // there is more to look at than size
	wake     chan struct{} // capacity 1
	released chan struct{} // closed before Done

	mu         sync.Mutex
	rolledBack []uint32 // that the worker has not seen
	complete   bool

	// These belong to Applier.mu. At most one of job and outcome is set.
	worker  *applyWorker // nil before one has taken it
	job     *applyJob    // that has adopted it
	outcome AheadOutcome // why it was given up
}

// Ahead begins an early start. The caller tells the result how the file grows; nil: there is no room for one.
func (a *Applier) Ahead(g Growing) mtm.Follower {
	e := &earlyStart{Growing: g, applier: a, tables: a.cfg.Catalog.Current(), wake: make(chan struct{}, 1), released: make(chan struct{})}
	a.mu.Lock()
	room := len(a.ahead.open) < min(maxAhead, a.maxWorkers()/4)
	if room {
		a.ahead.begun++
		e.early.GID = mtm.GID{Origin: g.Origin, Seq: a.ahead.begun} // of no generation, so no transaction has it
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

// alert has the worker look at e before its next frame.
func (e *earlyStart) alert() {
	e.news.Store(true)
	await.Signal(e.wake)
}

// giveUp ends e, unless it is adopted.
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

// adopt gives job to the worker that has begun its payload, and reports whether there is one. Caller holds mu.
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
	a.running[e.worker] = job // from here on, what the worker waits for is a conflict of the job
	e.alert()
	await.Signal(a.look)
	return true
}

// obstacle is why job cannot adopt e; empty: it can. Caller holds Applier.mu.
//
// An Apply comes only after the DDL that its transaction may have seen is finished here. So if none has ended since e began, e's rows met
// the tables that they were written for.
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

// outdated is what has changed around e since it began; empty: nothing.
func (e *earlyStart) outdated() AheadOutcome {
	switch {
	case !e.Valid():
		return AheadGeneration
	case e.applier.cfg.Catalog.Current() != e.tables:
		return AheadDDL
	}
	return ""
}

// clearLimit is how long clearAhead waits.
const clearLimit = 2 * time.Second

// clearAhead gives up all early starts, and waits until their locks are released. It is for those who would fail rather than wait for a lock.
func (a *Applier) clearAhead() {
	var running []*earlyStart
	a.mu.Lock()
	for _, e := range a.ahead.open {
		if e.giveUpLocked(AheadBlocking); e.job == nil && e.worker != nil {
			running = append(running, e)
		}
	}
	a.mu.Unlock()
	limit := time.NewTimer(clearLimit)
	defer limit.Stop()
	for _, e := range running {
		select {
		case <-e.released:
		case <-limit.C:
			return
		}
	}
}
