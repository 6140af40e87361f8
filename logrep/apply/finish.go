package apply

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/logrep"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/executor"
	"mtm/logrep/internal/postgres"
)

// Finisher ends prepared transactions. Make it with NewFinisher, run it with Run; Finish may be called at any time,
// from any goroutine, and does not block.
type Finisher struct {
	cfg  logrep.Config
	sink FinishSink
	dog  *executor.Watchdog

	sessions atomic.Int32  // that its workers have
	absences atomic.Int32  // how often they have found that the database does not exist
	busy     chan struct{} // a job has found no idle worker; see finishWorker.helps

	mu     sync.Mutex
	idle   []*finishWorker // last in, first out: lone commits keep one backend's caches warm
	taken  int             // jobs that workers have now
	done   bool
	checks int // how often Check was called
	queue  []finishJob
}

type finishJob struct {
	gid     mtm.GID
	commit  bool
	tries   int
	missing bool // it was to be committed, and was not prepared

	stamped func() // if set, the job only leaves a stamp, and then calls it
}

// commitNothing writes a commit record, which carries the session's stamp, and does not wait for the disk.
const commitNothing = "SET LOCAL lock_timeout = 1; SELECT pg_catalog.pg_current_xact_id()"

func (j finishJob) sql() string {
	if j.stamped != nil {
		return commitNothing
	}
	if j.commit {
		return j.gid.SQL("COMMIT PREPARED")
	}
	return j.gid.SQL("ROLLBACK PREPARED")
}

// originsPerSeat leaves room for the origins that frozen sessions keep.
const originsPerSeat = 1000

// finishBatch is how many go out in one write: enough to share it, few enough that all connections have work.
const finishBatch = 32

// NewFinisher makes a Finisher; nothing happens before Run.
func NewFinisher(cfg logrep.Config, sink FinishSink) *Finisher {
	f := &Finisher{cfg: cfg.WithDefaults(), sink: sink, busy: make(chan struct{})}
	f.dog = executor.NewWatchdog(f.cfg)
	return f
}

// Finish commits or rolls back what is prepared under gid, however long it takes; Finished tells when it is done. A gid
// that PostgreSQL does not know counts as done; see Config.Missing.
func (f *Finisher) Finish(gid mtm.GID, commit bool) { f.put(finishJob{gid: gid, commit: commit}) }

// Stamp leaves a stamp in the WAL for a transaction that another session is going to commit, and then calls done, which must not block.
func (f *Finisher) Stamp(done func()) { f.put(finishJob{stamped: done}) }

// Connected returns when a worker has a session, with logrep.ErrNoDatabase when one finds that the database does not exist, or with the error
// of ctx.
func (f *Finisher) Connected(ctx context.Context) error {
	before, connected := f.absences.Load(), false
	err := await.Until(ctx, func() bool {
		connected = f.sessions.Load() > 0
		return connected || f.absences.Load() != before
	})
	if err == nil && !connected {
		return logrep.ErrNoDatabase
	}
	return err
}

func (f *Finisher) put(jobs ...finishJob) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.queue = append(f.queue, jobs...)
	f.wakeOne()
}

// wakeOne wakes the worker that was busy last, which wakes the next if it leaves work. Caller holds mu.
func (f *Finisher) wakeOne() {
	if n := len(f.idle); n > 0 {
		await.Signal(f.idle[n-1].wake)
		f.idle = f.idle[:n-1]
	} else if f.taken > 0 {
		await.Signal(f.busy)
	}
}

// wakeAll wakes every idle worker. Caller holds mu.
func (f *Finisher) wakeAll() {
	for len(f.idle) > 0 {
		f.wakeOne()
	}
}

// Check has idle workers find out whether PostgreSQL has ended their sessions, and connect again.
func (f *Finisher) Check() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.checks++
	f.wakeAll()
}

// Run works until ctx ends and returns its error. Its workers connect before there is work, one after the other: what is to be finished keeps its locks while
// PostgreSQL starts a process, and if one of them is on a catalog, and somebody waits for it, no new session can begin.
func (f *Finisher) Run(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.done = true
		f.wakeAll()
	})()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return f.dog.Run(ctx) })
	for n := range f.cfg.FinishConns {
		w := &finishWorker{Finisher: f, id: n + 1, origin: f.cfg.FinishSeat*originsPerSeat + n + 1, wake: make(chan struct{}, 1)}
		g.Go(func() error { return w.run(ctx) })
	}
	return g.Wait()
}

// take is the next batch; nil when Run ends, empty if it is time to connect, or to see whether the session is there. A worker without a
// session takes no job: the job's transaction may keep it from logging in.
func (w *finishWorker) take() []finishJob {
	f := w.Finisher
	f.mu.Lock()
	defer f.mu.Unlock()
	f.taken, w.has = f.taken-w.has, 0
	for (len(f.queue) == 0 || w.s == nil) && !f.done {
		if w.s == nil || w.checked != f.checks {
			w.checked = f.checks
			return []finishJob{}
		}
		if !w.rest() {
			return nil
		}
	}
	if f.done {
		return nil
	}
	// Each statement waits for its own WAL flush, and only different connections share one: all get an equal part.
	share := (len(f.queue) + f.taken + f.cfg.FinishConns - 1) / f.cfg.FinishConns
	n := min(len(f.queue), share, finishBatch)
	f.taken, w.has = f.taken+n, n
	batch := append([]finishJob(nil), f.queue[:n]...)
	f.queue = f.queue[n:]
	if len(f.queue) > 0 {
		f.wakeOne()
	}
	return batch
}

// rest waits until w is woken, or should test its session. It returns false if w is no longer needed. The caller holds mu.
func (w *finishWorker) rest() bool {
	var tired <-chan time.Time
	if w.cfg.Database != mtm.HomeDatabase {
		tired = time.After(idleLimit)
	}
	w.idle = append(w.idle, w)
	w.mu.Unlock()
	select {
	case <-w.wake:
	case <-tired:
	}
	w.mu.Lock()
	at := slices.Index(w.idle, w)
	if at < 0 {
		return true
	}
	w.idle = slices.Delete(w.idle, at, at+1)
	w.checked = -1 // Connected vouches for the session, and nobody calls Check outside the main database.
	return !w.helps()
}

// helps reports whether w has a session only while the first worker cannot keep up. That is so outside the main database, because four sessions in
// each of many databases would take all of PostgreSQL's connections.
func (w *finishWorker) helps() bool { return w.id > 1 && w.cfg.Database != mtm.HomeDatabase }

// finishWorker is one connection of a Finisher.
type finishWorker struct {
	*Finisher
	id      int
	origin  int // number of its replication origin
	s       *executor.Session
	wake    chan struct{}  // capacity 1: it was taken from Finisher.idle
	has     int            // its part of Finisher.taken
	checked int            // Finisher.checks as it last looked
	late    sync.WaitGroup // retries that wait
}

func (w *finishWorker) run(ctx context.Context) error {
	defer w.late.Wait()
	for ctx.Err() == nil {
		if w.helps() {
			select {
			case <-ctx.Done():
				continue
			case <-w.busy:
			}
		}
		_ = w.serve(ctx) // only ctx makes it fail
	}
	return ctx.Err()
}

// serve finishes transactions until ctx ends, or w is no longer needed.
func (w *finishWorker) serve(ctx context.Context) error {
	defer w.disconnect()
	failures := 0
	for batch := w.take(); batch != nil; batch = w.take() {
		err := w.finish(ctx, batch)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err == nil {
			failures = 0
			continue
		}
		failures++
		if len(batch) == 0 && !w.hasWork() {
			failures = min(failures, 4) // soon there may be work
		} else {
			w.cfg.Retrying(taskFinishAll, err)
		}
		if w.s != nil && w.s.Backend.Freeze() != nil { // it keeps the origin
			w.origin += w.cfg.FinishConns
			w.Check() // others may be frozen too, and would each be found by a transaction's wait
		}
		w.disconnect()
		if err := w.cfg.Backoff(ctx, failures); err != nil {
			return err
		}
	}
	return ctx.Err()
}

func (w *finishWorker) disconnect() {
	if w.s != nil {
		w.s.Close()
		w.s = nil
		w.sessions.Add(-1)
	}
}

func (f *Finisher) hasWork() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.queue) > 0
}

// connect opens the worker's session. If the database is gone, it hands all jobs over.
func (w *finishWorker) connect(ctx context.Context) error {
	if !w.helps() && !w.hasWork() && await.Sleep(ctx, time.Duration(w.id-1)*warmPause) != nil {
		return ctx.Err()
	}
	s, err := executor.OpenSession(ctx, &w.cfg, w.origin, pgpool.Finish, nil)
	if postgres.OriginTaken(err) { // by a frozen session of an earlier Finisher
		w.origin += w.cfg.FinishConns
	}
	if errors.Is(err, logrep.ErrNoDatabase) {
		w.absences.Add(1)
	}
	if errors.Is(err, logrep.ErrNoDatabase) && w.cfg.Elsewhere != nil {
		w.mu.Lock()
		jobs := w.queue
		w.queue = nil
		w.mu.Unlock()
		for _, job := range jobs {
			w.cfg.Elsewhere(job.gid, job.commit)
		}
	}
	if err != nil {
		return err
	}
	w.dog.Watch(s, postgres.AppFinish, nil)
	if err := w.cfg.Stamps.Admit(ctx, s.Conn); err != nil {
		s.Close()
		return err
	}
	w.s = s
	w.sessions.Add(1)
	return nil
}

// finish sends a batch in one write and reads what became of each. If the connection is lost, those without an answer
// go back to the queue.
func (w *finishWorker) finish(ctx context.Context, batch []finishJob) error {
	if w.s == nil {
		return w.connect(ctx)
	}
	defer postgres.Interruptible(ctx, w.s.Conn)()
	w.s.AllRead()
	if len(batch) == 0 {
		w.s.SendQuery("")
		if err := w.s.Flush(); err != nil {
			return err
		}
		return w.s.SimpleAnswer()
	}
	if err := w.send(batch); err != nil {
		w.put(batch...)
		return err
	}
	var after []finishJob
	for i, job := range batch {
		err := w.s.SimpleAnswer()
		if _, broken := err.(*executor.BrokenError); broken {
			w.put(append(batch[i:], after...)...)
			return err
		}
		job.missing = err != nil && job.commit && w.cfg.Missing != nil
		switch {
		case job.stamped != nil:
			if err == nil || w.cfg.Stamps.Waive() == nil {
				job.stamped()
			}
		case err != nil && (pgpool.SQLState(err) != "42704" || w.landing(job)):
			w.again(ctx, job, err)
		case job.missing || w.cfg.Catalog.IsAnnouncing(job.gid):
			after = append(after, job)
		default:
			w.done(job)
		}
	}
	for i, job := range after {
		if err := w.afterEnd(ctx, job); err != nil && w.s.Conn.IsClosed() {
			w.put(after[i:]...)
			return err
		} else if err != nil {
			w.again(ctx, job, err)
			continue
		}
		w.done(job)
	}
	return nil
}

// send writes the statements of a batch, behind a stamp or else after a waiver.
func (w *finishWorker) send(batch []finishJob) error {
	write := func() error {
		for _, job := range batch {
			w.s.SendQuery(job.sql())
		}
		return w.s.Flush()
	}
	if w.s.HasOrigin() {
		w.s.QueueStamp(w.cfg.Stamps.Stamp())
		if err := write(); err != nil {
			return err
		}
		if stamped, err := w.s.StampAnswer(); stamped || err != nil {
			return err
		}
	}
	if err := w.cfg.Stamps.Waive(); err != nil {
		return err
	}
	return write()
}

func (w *finishWorker) done(job finishJob) {
	w.cfg.Catalog.Finished(job.gid)
	w.sink.Finished(job.gid)
}

// again tries job later: it is busy in another session, or PostgreSQL lacks something for now. If it, or the user's transaction that it
// announces, belongs to another database, it is handed over.
func (w *finishWorker) again(ctx context.Context, job finishJob, err error) {
	if pgpool.SQLState(err) == mtm.CodeNotSupported && w.cfg.Elsewhere != nil {
		w.cfg.Elsewhere(job.gid, job.commit)
		return
	}
	job.tries++
	if job.tries >= 5 { // fewer are usual
		w.cfg.Retrying(taskFinish, err, logkey.GID, job.gid.String())
	}
	w.late.Go(func() {
		if await.Sleep(ctx, mtm.Backoff(10*time.Millisecond, time.Second, job.tries)) == nil {
			w.put(job)
		}
	})
}
