package applymissed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sync/errgroup"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/logrep"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/executor"
	"mtm/logrep/internal/postgres"
)

// Recoverer commits what a donor sent, in its order, in this node's PostgreSQL. Make it with NewRecoverer, run it with
// Run; Apply may be called at any time, from any goroutine, and does not block.
//
// Several transactions go into one local transaction, together with the position of the last, its number At, in
// mtm.recovered. So each is applied once, whatever crashes. PostgreSQL does not wait for the disk as it commits one: another
// session does, while the next is loaded, and Recovered is told then.
type Recoverer struct {
	cfg  logrep.Config
	sink RecoverSink
	dog  *executor.Watchdog

	startPath map[mtm.DatabaseID]string // of the next session; only Run looks
	failedIn  mtm.DatabaseID            // likewise
	leads     mtm.GID                   // must be the first of its group: see executor.UnsetError

	more chan struct{} // the queue is not empty
	warm chan struct{} // it is about to be filled
	done chan struct{} // something is committed, or much is being loaded

	rows, bytes atomic.Uint64 // taken over so far

	turn sync.Mutex // of one attempt at a group

	mu        sync.Mutex
	queue     []executor.RecoverJob
	committed int    // of queue: in PostgreSQL, perhaps not on its disk yet
	told      uint64 // what Recovered said last
	busy      busyGroup
	begun     chan struct{} // busy has been set
}

// RecoverSink receives what became of Recoverer.Apply. Its methods must not block long.
type RecoverSink interface {
	// Recovered: everything up to at is in PostgreSQL, durably. at grows from call to call.
	Recovered(at uint64)
	// Conflict: as that of ApplySink.
	Conflict(waiter mtm.GID, age uint64, pid uint32, table string, cancel func() error) bool
}

// alone: the job shares no local transaction with others. DDL may make what is not usable before it is committed (an
// enum's new value), and what is large is not done twice for another's sake.
func alone(j executor.RecoverJob) bool {
	return j.Payload.Has(mtm.PayloadDDL) || jobBytes(j) > groupBytes
}

// jobBytes is the size of the payload, wherever it lies.
func jobBytes(j executor.RecoverJob) int64 { return max(j.Payload.Size, int64(len(j.Payload.Data))) }

const (
	groupTxns  = 4000    // transactions in one local transaction
	groupBytes = 8 << 20 // of their payloads

	// feedTxns replaces groupTxns where no updates are merged: each must pass all versions that its transaction has left of the row.
	feedTxns = 256
)

// NewRecoverer makes a Recoverer; nothing happens before Run.
func NewRecoverer(cfg logrep.Config, sink RecoverSink) *Recoverer {
	return &Recoverer{
		cfg: cfg.WithDefaults(), sink: sink, dog: executor.NewWatchdog(cfg.WithDefaults()), startPath: map[mtm.DatabaseID]string{},
		more: make(chan struct{}, 1), warm: make(chan struct{}, 1), done: make(chan struct{}, 1), begun: make(chan struct{}, 1),
	}
}

// Taken is how many rows this process has recovered, and the bytes of their transactions.
func (r *Recoverer) Taken() (rows, bytes uint64) { return r.rows.Load(), r.bytes.Load() }

// Between runs f while no transaction is being recovered. It is for work that recovery needs, and would end for being in its way.
func (r *Recoverer) Between(f func() error) error {
	r.turn.Lock()
	defer r.turn.Unlock()
	return f()
}

// Warm connects before there is work.
func (r *Recoverer) Warm() { await.Signal(r.warm) }

// Apply commits p as number at, which grows from call to call. What PostgreSQL's own position covers is not applied
// again. It is tried until it succeeds: it is committed elsewhere.
func (r *Recoverer) Apply(gid mtm.GID, at uint64, p mtm.Payload) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.queue = append(r.queue, executor.RecoverJob{GID: gid, At: at, Payload: p})
	await.Signal(r.more)
}

// Run works until ctx ends, connecting again whenever PostgreSQL goes away. It returns ctx's error.
func (r *Recoverer) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return r.dog.Run(ctx) })
	g.Go(func() error { return r.clearWay(ctx) })
	g.Go(func() error {
		for n := 1; ; n++ {
			if r.idle() {
				taskConnect.Succeeded(r.cfg.Log) // it is not tried again
			}
			if err := r.wait(ctx, r.warm); err != nil {
				return err
			}
			began := time.Now()
			err := r.session(ctx)
			if ctx.Err() != nil {
				return ctx.Err()
			}
			if needed, ok := errors.AsType[*executor.StartPathError](err); ok {
				r.startPath[r.failedIn] = needed.Path
				continue
			}
			if unset, ok := errors.AsType[*executor.UnsetError](err); ok {
				r.leads = unset.GID
				continue
			}
			r.cfg.Retrying(taskConnect, err)
			if time.Since(began) > 10*time.Second {
				n = 1
			}
			if err := r.cfg.Backoff(ctx, n); err != nil {
				return err
			}
		}
	})
	return g.Wait()
}

// idle reports whether all of the queue is committed.
func (r *Recoverer) idle() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.queue) <= r.committed
}

// wait returns when there is something to do, or warm says that there will be.
func (r *Recoverer) wait(ctx context.Context, warm <-chan struct{}) error {
	for {
		if !r.idle() {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-r.more:
		case <-warm:
			return nil
		}
	}
}

// session works over one connection, and one that flushes, until one of them breaks.
func (r *Recoverer) session(ctx context.Context) error {
	s, at, err := r.open(ctx)
	if err != nil {
		return err
	}
	defer s.Close()
	// Before anything is committed: a crash of PostgreSQL that loses it ends this session, too.
	flusher, err := executor.NewSession(ctx, &r.cfg, pgpool.Recover, map[string]string{"synchronous_commit": "on"}, nil)
	if err != nil {
		return err
	}
	defer flusher.Close()
	r.dog.Watch(flusher, postgres.AppRecover, nil)
	r.reached(at)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return r.makeDurable(ctx, flusher.Conn) })
	g.Go(func() error { return r.work(ctx, s) })
	err = g.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.committed = 0 // what was not on disk yet may be lost
	return err
}

// work commits what is in the queue.
func (r *Recoverer) work(ctx context.Context, s *executor.RecoverSession) error {
	defer postgres.Interruptible(ctx, s.Conn)()
	all := sessions{mtm.HomeDatabase: s}
	defer all.keep(nil)
	failures, limit := 0, groupTxns
	for {
		if r.idle() {
			all.keep(nil)
		}
		if err := r.wait(ctx, nil); err != nil {
			return err
		}
		r.turn.Lock()
		group := r.next(limit)
		if len(group) == 0 {
			r.turn.Unlock()
			continue
		}
		a, err := r.commit(ctx, all, group)
		r.setBusy(busyGroup{})
		r.turn.Unlock()
		if err == nil {
			failures, limit = 0, min(2*limit, all.groupLimit())
			r.rows.Add(a.rows)
			for _, job := range group {
				r.bytes.Add(uint64(jobBytes(job)))
			}
			r.mu.Lock()
			r.committed += len(group)
			r.mu.Unlock()
			await.Signal(r.done)
			continue
		}
		tried := 0
		if !a.gathered {
			failures++
			tried, limit = failures, 1 // whoever it was, the others need not wait for it
		}
		if err := r.again(ctx, s, a.session, group, err, tried); err != nil {
			return err
		}
	}
}

// makeDurable flushes what work has committed, and while it loads much, what there is: PostgreSQL's session would else write WAL
// by itself, whenever its buffers are full, and load nothing meanwhile.
func (r *Recoverer) makeDurable(ctx context.Context, conn *pgconn.PgConn) error {
	defer postgres.Interruptible(ctx, conn)()
	var soon <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-r.done:
		case <-soon:
		}
		r.mu.Lock()
		at, loading := uint64(0), r.busy.bytes > flushBytes
		if r.committed > 0 {
			at = r.queue[r.committed-1].At
		}
		r.mu.Unlock()
		if at == 0 && !loading {
			soon = nil
			continue
		}
		if err := postgres.Run(ctx, conn, postgres.FlushWAL); err != nil {
			return err
		}
		r.reached(at)
		soon = time.After(flushEvery)
	}
}

const (
	flushEvery = 20 * time.Millisecond
	flushBytes = 1 << 20 // of payloads: less fits into PostgreSQL's buffers
)

// again prepares for another try of group, which has failed in s. failures is how often its changes have failed one by one; 0: they were gathered.
func (r *Recoverer) again(ctx context.Context, home, s *executor.RecoverSession, group []executor.RecoverJob, err error, failures int) error {
	r.failedIn = s.Database()
	var broken *executor.BrokenError
	if errors.As(err, &broken) {
		return err
	}
	if err := cmp.Or(s.Rollback(), s.Cleanse()); err != nil {
		return err
	}
	if s != home {
		if err := releaseOrigin(ctx, s.Conn); err != nil {
			return err
		}
	}
	at, posErr := position(ctx, home.Conn)
	if posErr == nil {
		posErr = settle(ctx, r.cfg, home.Conn, at)
	}
	if posErr != nil {
		return posErr
	}
	r.reached(at)
	if s.Learned(err) {
		return nil
	}
	if failures == 0 {
		r.cfg.Log.Info("batched recovery failed; temporarily applying changes one by one", logkey.GID, group[0].GID.String(), "transactions", len(group), logkey.Err, err)
		s.Singly()
		return nil
	}
	level := slog.LevelWarn
	if len(group) == 1 && failures > 3 {
		level = slog.LevelError
	}
	task, detail := taskRecover, executor.ApplyError(r.cfg.Node, err).WithRows().Detail
	if named := s.InUserCode(err); named != nil {
		task, err = taskUserCode, named
	}
	task.FailedAs(r.cfg.Log, level, logkey.Err, err, logkey.GID, group[0].GID.String(), "transactions", len(group), "detail", detail)
	if len(group) > 1 {
		return nil
	}
	return await.Backoff(ctx, failures)
}

// next is the next group. It stays in the queue until reached.
func (r *Recoverer) next(limit int) []executor.RecoverJob {
	r.mu.Lock()
	defer r.mu.Unlock()
	n, bytes := 0, int64(0)
	queue := r.queue[r.committed:]
	var databases []mtm.DatabaseID
	for n < len(queue) && n < limit {
		job := queue[n]
		bytes += jobBytes(job)
		if !slices.Contains(databases, job.Payload.Database) {
			databases = append(databases, job.Payload.Database)
		}
		if n > 0 && (alone(job) || job.GID == r.leads && !r.leads.IsZero() || bytes > groupBytes || len(databases) > groupDatabases) {
			break
		}
		n++
		if alone(job) {
			break
		}
	}
	group := queue[:n:n]
	if n > 0 {
		r.busy = busyGroup{gid: group[0].GID, since: time.Now(), bytes: bytes, pid: r.busy.pid}
		await.Signal(r.begun)
		await.Signal(r.done)
	}
	return group
}

// reached: PostgreSQL has everything up to at, durably.
func (r *Recoverer) reached(at uint64) {
	r.mu.Lock()
	defer r.mu.Unlock() // in the order of at
	n := 0
	for n < len(r.queue) && r.queue[n].At <= at {
		n++
	}
	clear(r.queue[:n])
	r.queue, r.committed = r.queue[n:], max(0, r.committed-n)
	if n > 0 || len(r.queue) == 0 {
		taskConnect.Succeeded(r.cfg.Log)
		taskRecover.Succeeded(r.cfg.Log)
		taskAdvance.Succeeded(r.cfg.Log)
		taskUserCode.Succeeded(r.cfg.Log)
	}
	if len(r.queue) == 0 {
		r.queue = nil
	}
	if (n > 0 || at > r.told) && at > 0 {
		r.told = max(r.told, at)
		r.sink.Recovered(r.told)
	}
}

// position reads how far recovery is, and makes that durable. It is a row, and not PostgreSQL's position of a replication origin: since version 16 a transaction that is
// aborted moves that, too, so that one whose COMMIT fails would be taken for done.
func position(ctx context.Context, conn *pgconn.PgConn) (uint64, error) {
	rows, err := postgres.Query(ctx, conn, "SELECT at::text FROM mtm.recovered")
	if err != nil {
		return 0, fmt.Errorf("read the position of recovery: %w", err)
	}
	if len(rows) == 0 || rows[0][0] == nil {
		return 0, nil
	}
	at, err := strconv.ParseUint(string(rows[0][0]), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("read the position of recovery: %w", err)
	}
	if _, err := postgres.Query(ctx, conn, "SELECT set_config('synchronous_commit', 'on', true), "+postgres.EmitFlush); err != nil {
		return 0, fmt.Errorf("flush recovered transactions: %w", err)
	}
	return at, nil
}

// connect opens a session in a database.
func (r *Recoverer) connect(ctx context.Context, id mtm.DatabaseID) (*executor.RecoverSession, error) {
	params := map[string]string{"synchronous_commit": "off", "enable_seqscan": "off", "lc_messages": "C"}
	postgres.NoticeWaits(params, r.cfg.LockNotice)
	params["search_path"] = r.startPath[id]
	session, err := executor.NewSession(ctx, new(r.cfg.In(id)), pgpool.Recover, params, r.waits)
	if err != nil {
		return nil, err
	}
	r.dog.Watch(session, postgres.AppRecover, nil)
	return &executor.RecoverSession{Session: session}, nil
}

// open connects, when no earlier session can commit any more, and reads the position, which is durable then.
func (r *Recoverer) open(ctx context.Context) (*executor.RecoverSession, uint64, error) {
	s, err := r.connect(ctx, mtm.HomeDatabase)
	if err != nil {
		return nil, 0, err
	}
	conn := s.Conn
	err = r.cfg.Stamps.Admit(ctx, conn)
	if err == nil {
		err = r.cfg.EndOwnSessions(ctx, conn, "application_name = $1", postgres.AppRecover)
	}
	if err == nil {
		err = postgres.SetOrigin(ctx, conn, r.cfg.RecoverOrigin)
	}
	var there bool
	if err == nil {
		if there, err = postgres.HasUserTable(ctx, conn); err == nil && there {
			err = postgres.CarryOut(ctx, conn, r.cfg.Catalog) // what the last transaction that was committed ordered
		}
	}
	var at uint64
	if err == nil {
		at, err = position(ctx, conn)
	}
	if err == nil {
		err = settle(ctx, r.cfg, conn, at)
	}
	if err != nil {
		s.Close()
		return nil, 0, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.busy = busyGroup{pid: conn.PID()}
	return s, at, nil
}
