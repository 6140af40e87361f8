package apply

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/logrep"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/executor"
	"mtm/logrep/internal/postgres"
)

// Applier runs payloads in this node's PostgreSQL. Make it with NewApplier, run it with Run; Apply and Cancel may be
// called at any time, from any goroutine, and do not block.
type Applier struct {
	cfg     logrep.Config
	sink    ApplySink
	arbiter func(Contest) Verdict // see SetArbiter
	more    chan struct{}         // another worker is wanted
	look    chan struct{}         // the monitor has something to do
	cancels chan cancelOrder      // … a session to cancel
	dog     *executor.Watchdog
	late    sync.WaitGroup // see reap
	checked lastCheck

	mu      sync.Mutex
	open    bool                       // Run knows what was prepared before
	before  map[mtm.GID]bool           // prepared when Run started
	jobs    map[mtm.GID]*applyJob      // queued and running
	queue   []*applyJob                // oldest first
	idle    []*applyWorker             // last in, first out: caches stay warm
	running map[*applyWorker]*applyJob // what each busy worker does
	workers int                        // started, idle or not
	in      map[mtm.DatabaseID]int     // of those, by database
	blocked int                        // of those, waiting for locks
	freed   int                        // of those, done with a job and yet to ask for the next
	spare   int                        // workers that Warm still wants
	ceiling int                        // of workers, while PostgreSQL has no more connections; else 0
	warming bool
	hired   time.Time // when the last was
	watch   watchState
	nextID  int
	freeIDs []int // numbers of workers that ended: their replication origins are free

	codeDelayed bool // see InUserCode

	abandoned map[mtm.GID]*executor.FrozenError // a frozen backend may still prepare them
	reserved  []*Reservation                    // queued and held
	ahead     earlyStarts
	readers   map[mtm.DatabaseID]*executor.DirectReaders
}

// applyJob is one Apply.
type applyJob struct {
	executor.Job
	interrupter           // the lock monitor's
	obstacles   obstacles // the lock monitor's

	age     uint64
	crowded atomic.Bool            // cancelled to make room
	behind  atomic.Pointer[string] // cancelled because it waits for what a user prepared by this name

	blocker atomic.Pointer[executor.FrozenError] // cancelled because it waits for a lock of this process

	reservation *Reservation              // not nil: the job is no transaction, but to hold this
	ahead       *earlyStart               // not nil: the job is no transaction, but to run this
	insists     bool                      // see Insist
	refusal     atomic.Pointer[mtm.Error] // cancelled because it lost against a session

	// The rest belongs to Applier.mu.
	queued  time.Time
	started time.Time
	probe   time.Time // when the monitor looks next
	probes  int       // how often it has looked at this wait
	blocked bool
}

// applyWorker is one goroutine with one connection.
type applyWorker struct {
	id    int
	jobs  chan *applyJob // capacity 1; closed: end
	pid   uint32         // of its backend; Applier.mu
	begun uint64         // jobs that its backend has got; Applier.mu
	freed int            // its part of Applier.freed

	database mtm.DatabaseID // of its jobs; changed under Applier.mu, as it is given one

	session atomic.Pointer[executor.Session] // the last that it had; others ask it only where it waits

	backend   *executor.WatchedBackend // the last that it had; only the worker looks
	startPath string                   // of its sessions; only the worker looks
}

// NewApplier makes an Applier; nothing happens before Run.
func NewApplier(cfg logrep.Config, sink ApplySink) *Applier {
	if cfg.Catalog != nil {
		cfg.Catalog.Rivals.Watch(sink)
	}
	return &Applier{
		cfg: cfg.WithDefaults(), sink: sink, more: make(chan struct{}, 1), look: make(chan struct{}, 1), cancels: make(chan cancelOrder),
		jobs: map[mtm.GID]*applyJob{}, running: map[*applyWorker]*applyJob{}, in: map[mtm.DatabaseID]int{},
		dog: executor.NewWatchdog(cfg.WithDefaults()), abandoned: map[mtm.GID]*executor.FrozenError{},
		ahead: earlyStarts{look: make(chan struct{}, 1)}, readers: map[mtm.DatabaseID]*executor.DirectReaders{},
	}
}

// Apply runs p and prepares it under gid; Applied tells the result. While gid is being applied, another Apply of it is
// ignored.
func (a *Applier) Apply(gid mtm.GID, age uint64, p mtm.Payload) { a.enqueue(gid, age, p, false) }

func (a *Applier) enqueue(gid mtm.GID, age uint64, p mtm.Payload, insists bool) {
	a.mu.Lock()
	if a.jobs[gid] != nil {
		a.mu.Unlock()
		return
	}
	job := &applyJob{Job: executor.Job{GID: gid, Payload: p, Refusable: !insists, Readers: a.readersOf(p)}, age: age, insists: insists, queued: time.Now()}
	a.jobs[gid] = job
	others := a.cfg.Catalog.Rivals.Enter(gid, p)
	if !a.adopt(job) && !a.handOver(job) {
		a.queue = append(a.queue, job)
	}
	a.dispatch()
	a.mu.Unlock()
	for _, other := range others {
		table := a.cfg.Catalog.Rivals.Table(gid, other)
		a.sink.Blocked(gid, other, table)
		a.sink.Blocked(other, gid, table)
	}
}

// Cancel gives up the Apply of gid, if it still runs. Applied comes all the same, once; nil if it was too late.
func (a *Applier) Cancel(gid mtm.GID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if job := a.jobs[gid]; job != nil {
		job.Cancelled.Store(true)
		job.probe = time.Time{}
		await.Signal(a.look)
	}
}

// dispatch hands queued jobs to idle workers, or asks for more workers. See pool.go for how many.
// Caller holds mu.
func (a *Applier) dispatch() {
	if !a.open {
		return
	}
	for i := len(a.idle) - 1; i >= 0 && len(a.queue) > 0; i-- {
		if next := a.nextFor(a.idle[i].database); next >= 0 {
			at := a.idleFor(a.queue[next].Payload.Database, i)
			w := a.idle[at]
			a.idle = slices.Delete(a.idle, at, at+1)
			w.jobs <- a.pop(w, next)
		}
	}
	if a.understaffed() >= 0 {
		await.Signal(a.more)
	}
}

// pop takes the job at that place of the queue for w. Caller holds mu.
func (a *Applier) pop(w *applyWorker, first int) *applyJob {
	job := a.queue[first]
	if first == 0 {
		a.queue = a.queue[1:]
	} else {
		a.queue = slices.Delete(a.queue, first, first+1)
	}
	a.move(w, job.Payload.Database)
	job.started = time.Now()
	job.probe, job.probes = job.started.Add(a.cfg.Grace), 0
	a.running[w] = job
	w.begun++
	if a.watch == watchAsleep {
		await.Signal(a.look)
	}
	a.watch = watchNeeded
	return job
}

// Run applies until ctx ends; what runs then is rolled back, or found by Prepared later. It returns ctx's error.
func (a *Applier) Run(ctx context.Context) error {
	if err := a.start(ctx); err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	defer a.late.Wait()
	g.Go(func() error { return a.dog.Run(ctx) })
	g.Go(func() error { return a.monitor(ctx) })
	g.Go(func() error { return a.watchAhead(ctx) })
	g.Go(func() error {
		var later <-chan time.Time
		for {
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-a.more:
			case <-later:
			}
			for later = nil; ; {
				w, wait := a.hire()
				if wait > 0 {
					later = time.After(wait)
				}
				if w == nil {
					break
				}
				g.Go(func() error { return a.work(ctx, w) })
			}
		}
	})
	return g.Wait()
}

// Begin tells what Inherit has found prepared: its own locks would stand in the way of applying it again. Without that, Run finds it out.
func (a *Applier) Begin(prepared []mtm.GID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.before = map[mtm.GID]bool{}
	for _, gid := range prepared {
		a.before[gid] = true
		a.cfg.Catalog.Prepared(gid) // whatever it is
	}
	a.open = true
	a.dispatch()
}

func (a *Applier) prepared(ctx context.Context) ([]mtm.GID, error) {
	conn, err := a.cfg.Connect(ctx, pgpool.Question, nil)
	if err != nil {
		return nil, err
	}
	defer postgres.CloseConn(conn)
	if err := postgres.EndSessions(ctx, conn, "application_name = $1", postgres.AppApply); err != nil { // not the Finisher's: it may run already
		return nil, err
	}
	return postgres.ListPrepared(ctx, conn)
}

func (a *Applier) start(ctx context.Context) error {
	a.mu.Lock()
	begun := a.open
	a.mu.Unlock()
	if begun {
		return nil
	}
	for n := 1; ; n++ {
		found, err := a.prepared(ctx)
		if err == nil {
			a.Begin(found)
			return nil
		}
		a.cfg.Retrying(taskStart, err)
		if err := a.cfg.Backoff(ctx, n); err != nil {
			return err
		}
	}
}

// Warm has most of the hot set connect before there is work for it, one after the other. To start a PostgreSQL process costs as much as to
// apply many transactions, and a node that comes back to a cluster under load would make everybody wait for that.
func (a *Applier) Warm() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.spare = a.cfg.HotWorkers*3/4 - a.in[mtm.HomeDatabase]
	await.Signal(a.more)
}

// Workers reports how many workers have started, and how many of them are idle.
func (a *Applier) Workers() (started, idle int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.workers, len(a.idle)
}

// Touch has idle workers look at the tables that were changed lately: the first transaction of a session takes PostgreSQL ten times as long as
// others do, until it has read what it must know.
func (a *Applier) Touch() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, w := range a.idle {
		w.jobs <- touchTables
	}
	a.idle = nil
}

// touchTables is no transaction.
var touchTables = &applyJob{}

// warmed: a worker is connected. It reports whether it has time for more.
func (a *Applier) warmed() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.warming = false
	await.Signal(a.more)
	return len(a.queue) == 0
}

// hirePause is how long a transaction waits for one of the workers there are, and for each that was hired for it: most are done in less
// than it takes PostgreSQL to start a process.
const hirePause = 10 * time.Millisecond

// warmPause is between two workers that connect ahead of work, to leave the machine to others.
const warmPause = 200 * time.Millisecond

// hire makes another worker if there is work for one, or one is to be ready for some. If there may be in a while, it says when to ask again.
func (a *Applier) hire() (_ *applyWorker, wait time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	next, database := a.understaffed(), mtm.HomeDatabase
	ahead := next < 0
	if ahead && (a.spare <= 0 || a.warming || !a.hasRoom(database)) {
		return nil, 0
	}
	since, pause := a.hired, warmPause
	if !ahead {
		pause, database = hirePause, a.queue[next].Payload.Database
		if q := a.queue[next].queued; q.After(since) {
			since = q
		}
	}
	if wait := time.Until(since.Add(pause)); wait > 0 && (ahead || a.in[database] > a.blocked) {
		return nil, wait
	}
	a.hired = time.Now()
	w := &applyWorker{jobs: make(chan *applyJob, 1), database: database}
	if n := len(a.freeIDs); n > 0 {
		w.id, a.freeIDs = a.freeIDs[n-1], a.freeIDs[:n-1]
	} else {
		a.nextID++
		w.id = a.nextID
	}
	a.workers++
	a.in[database]++
	a.spare--
	a.warming = true
	return w, 0
}

// oldest is the place in the queue of its oldest job, which is not empty. Caller holds mu.
func (a *Applier) oldest() int {
	first := 0
	for i, job := range a.queue {
		if job.older(a.queue[first]) {
			first = i
		}
	}
	return first
}

// carries reports whether the job has the changes of the transaction that its origin has prepared as gid.
func (j *applyJob) carries(gid mtm.GID) bool {
	return j.GID == gid || j.Payload.Parts.Names(j.GID, gid)
}

// older is the total order of coordinator, by which conflicts are settled.
func (j *applyJob) older(k *applyJob) bool {
	switch {
	case j.GID.Gen != k.GID.Gen:
		return j.GID.Gen < k.GID.Gen
	case j.age != k.age:
		return j.age < k.age
	}
	return j.GID.Less(k.GID)
}

// makeRoom refuses the youngest job if every worker there may be waits for a lock, while an older one is queued: others may
// wait for that one, and nobody could tell. So the oldest of all always gets on. Caller holds mu.
func (a *Applier) makeRoom() {
	if len(a.queue) == 0 || a.blocked < a.maxWorkers() {
		return
	}
	youngest := a.queue[a.oldest()]
	for _, job := range a.running {
		if youngest.older(job) {
			youngest = job
		}
	}
	if youngest.blocked && !youngest.IsCancelled() {
		a.crowdOut(youngest)
	}
}

// waits: PostgreSQL says that w waits for a lock.
func (a *Applier) waits(w *applyWorker) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if job := a.running[w]; job != nil {
		job.probe, job.probes = time.Time{}, 0
		if a.cfg.Catalog.Rivals.Contested(job.GID) {
			job.probe = time.Now().Add(probeRival)
		}
		await.Signal(a.look)
	}
}

// next ends w's job, if any, and is its next one; nil means that w should end.
func (a *Applier) next(ctx context.Context, w *applyWorker) *applyJob {
	a.mu.Lock()
	a.freed, w.freed = a.freed-w.freed, 0
	if a.workers > a.maxWorkers() && a.connected() > 0 {
		a.remove(w)
		a.dispatch()
		a.mu.Unlock()
		return nil
	}
	if next := a.nextFor(w.database); next >= 0 {
		job := a.pop(w, next)
		a.mu.Unlock()
		return job
	}
	if w.pid == 0 { // it has no session: the last to be asked
		a.idle = slices.Insert(a.idle, 0, w)
	} else {
		a.idle = append(a.idle, w)
	}
	if a.understaffed() >= 0 {
		await.Signal(a.more)
	}
	var tired <-chan time.Time
	if w.database != mtm.HomeDatabase {
		tired = time.After(idleLimit)
	}
	a.mu.Unlock()
	for briefly := true; ; briefly = false {
		select {
		case <-ctx.Done():
			return nil
		case job := <-w.jobs: // nil if closed
			return job
		case <-tired:
			a.mu.Lock()
			a.dismiss(func(idle *applyWorker) bool { return idle == w && (!briefly || a.in[w.database] > 1) })
			a.mu.Unlock()
			tired = time.After(lastIdleLimit)
		}
	}
}

// done ends a job. Its result is told outside the lock.
func (a *Applier) done(w *applyWorker, job *applyJob, err *mtm.Error) {
	a.mu.Lock()
	delete(a.running, w)
	a.freed, w.freed = a.freed+1, w.freed+1
	delete(a.jobs, job.GID)
	a.unblock(job)
	a.codeDelayed = a.codeDelayed || job.longInUserCode()
	a.mu.Unlock()
	switch {
	case err != nil:
		a.cfg.Catalog.Rivals.Leave(job.GID)
	case job.Payload.Has(mtm.PayloadDDL):
		a.cfg.Catalog.Prepared(job.GID)
	}
	a.tellApplied(job, err)
}

func (a *Applier) unblock(job *applyJob) {
	if job.blocked {
		job.blocked = false
		a.blocked--
	}
}
