package rowclaim

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
	"mtm/logrep"
	"mtm/logrep/internal/await"
)

const (
	occupySQL = "SELECT mtm.occupy_rows($1::oid, $2, $3::tid[], $4::text[])"
	// waitersSQL lists the processes that wait for the session, for a row or for a table.
	waitersSQL = "SELECT pid FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))"

	// While the Occupier holds local locks that stand in for other nodes' row locks, it polls for sessions that wait for them, and then releases them
	// briefly. It polls first after firstLook, and backs off to intervals of lastLook.
	firstLook, lastLook = 2 * time.Millisecond, 20 * time.Millisecond
	// releasePause is how long the local locks that stand in for other nodes' row locks are released, so that a waiting session can proceed. They are
	// only a hint for SKIP LOCKED and NOWAIT, so consistency does not depend on them.
	releasePause = time.Millisecond
)

// weakestConflicting maps each row lock mode to the weakest row lock that conflicts with it.
var weakestConflicting = map[mtm.LockMode]mtm.RowLockMode{
	mtm.ForUpdate.Mode(): mtm.ForKeyShare, mtm.ForNoKeyUpdate.Mode(): mtm.ForShare, mtm.ForShare.Mode(): mtm.ForNoKeyUpdate, mtm.ForKeyShare.Mode(): mtm.ForUpdate,
}

// Occupier locks rows in the local PostgreSQL that are locked on other nodes, so that local statements with SKIP LOCKED skip them, and those with
// NOWAIT fail. It uses one transaction for all callers. No session should wait for these locks, so it releases them briefly whenever one does, and a
// row may be free at any moment. It is safe for concurrent use.
type Occupier struct {
	// changed wakes the locking goroutine when a request to lock rows is added or withdrawn. It has capacity 1, so signals coalesce.
	changed chan struct{}
	session session
	locked  map[mtm.LockedRow]bool // the rows that the open transaction has locked; nil if no transaction is open

	mu sync.Mutex
	// occupations has the active requests to keep rows locked on behalf of other nodes. The value is false until the request's rows are being locked.
	occupations map[*occupation]bool
}

// occupation is one active call of Occupy. It has rows that other nodes have locked, and that must be locked locally too while a client's statement
// runs, so that its SKIP LOCKED or NOWAIT takes effect.
type occupation struct {
	pid     uint32
	rows    []mtm.LockedRow
	ready   chan struct{}
	blocked atomic.Bool
}

// NewOccupier returns an Occupier, which locks local rows on behalf of transactions on other nodes. It works only while Run is running.
func NewOccupier(cfg logrep.Config) *Occupier {
	return &Occupier{changed: make(chan struct{}, 1), session: session{cfg: cfg, statement: occupySQL, limit: queryLimit}, occupations: map[*occupation]bool{}}
}

// Occupy locks rows that other nodes hold in a separate local session, until leave is called, so that SKIP LOCKED or NOWAIT in process pid finds them
// locked. Each lock conflicts with the row's Mode, which pid wants. This is best effort. leave reports whether pid has waited for one of the rows.
func (o *Occupier) Occupy(ctx context.Context, pid uint32, rows []mtm.LockedRow) (leave func() (blocked bool), err error) {
	s := &occupation{pid: pid, rows: rows, ready: make(chan struct{})}
	o.change(func() { o.occupations[s] = false })
	leave = func() bool {
		o.change(func() { delete(o.occupations, s) })
		return s.blocked.Load()
	}
	select {
	case <-s.ready:
		return leave, nil
	case <-ctx.Done():
		leave()
		return nil, ctx.Err()
	}
}

func (o *Occupier) change(do func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	do()
	await.Signal(o.changed)
}

// Run keeps rows locked locally that other nodes have locked, as Occupy requests for SKIP LOCKED and NOWAIT, until ctx ends. It releases them briefly
// whenever a session waits for one.
func (o *Occupier) Run(ctx context.Context) {
	defer o.drop()
	timer := time.NewTimer(idleLimit)
	defer timer.Stop()
	for looks := 0; ; {
		occupied := o.locked != nil
		select {
		case <-ctx.Done():
			return
		case <-o.changed:
			if o.follow(ctx); occupied && o.locked != nil {
				// The timer triggers the check whether the locks held here for other nodes block a local session, and must be released. Do not reset
				// it, or a steady flow of Occupy calls would postpone that check forever.
				continue
			}
			looks = 0
		case <-timer.C:
			if looks++; !occupied {
				o.drop()
				continue
			}
			o.releaseForWaiters(ctx)
		}
		if o.locked == nil {
			timer.Reset(idleLimit)
		} else {
			timer.Reset(mtm.Backoff(firstLook, lastLook, looks+1))
		}
	}
}

func (o *Occupier) drop() {
	o.session.close()
	o.locked = nil
}

// follow makes the session lock exactly the rows that running SKIP LOCKED and NOWAIT statements must find locked, because other nodes hold them. It
// then wakes the callers of Occupy that wait for those locks.
func (o *Occupier) follow(ctx context.Context) {
	wanted, fresh := o.wanted()
	if !maps.Equal(wanted, o.locked) {
		if _, err := o.session.run(ctx, func(b *pgconn.Batch) { o.relock(b, wanted) }); err != nil {
			o.session.cfg.Log.Debug("could not lock rows that are held on other nodes", logkey.Err, err)
			wanted = nil
		}
		o.locked = wanted
	}
	for _, s := range fresh {
		close(s.ready)
	}
}

// wanted returns the rows that other nodes hold and that running SKIP LOCKED and NOWAIT statements must find locked here, or nil if there are none.
// fresh has the requests that are new since last time, which the caller must wake once their rows are locked.
func (o *Occupier) wanted() (rows map[mtm.LockedRow]bool, fresh []*occupation) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for s, told := range o.occupations {
		if !told {
			o.occupations[s], fresh = true, append(fresh, s)
		}
		for _, row := range s.rows {
			if rows == nil {
				rows = map[mtm.LockedRow]bool{}
			}
			rows[row] = true
		}
	}
	return rows, fresh
}

// relock adds statements to b that make the session lock exactly the rows in wanted, which other nodes hold. Releasing any row takes a ROLLBACK. The
// statements use SKIP LOCKED, so they cover all wanted rows each time: another session may have held one at the last attempt.
func (o *Occupier) relock(b *pgconn.Batch, wanted map[mtm.LockedRow]bool) {
	open := o.session.conn.TxStatus() != 'I'
	if open && slices.ContainsFunc(slices.Collect(maps.Keys(o.locked)), func(row mtm.LockedRow) bool { return !wanted[row] }) {
		b.ExecParams("ROLLBACK", nil, nil, nil, nil)
		open = false
	}
	if !open && wanted != nil {
		b.ExecParams("BEGIN", nil, nil, nil, nil)
	}
	type group struct {
		relation uint32
		mode     mtm.LockMode
	}
	places, ids := map[group][]string{}, map[group][]string{}
	for row := range wanted {
		g := group{row.Relation, row.Mode}
		places[g], ids[g] = append(places[g], row.Place), append(ids[g], idText(row.Key.Row))
	}
	for g := range places {
		b.ExecPrepared(prepared, [][]byte{fmt.Append(nil, g.relation), []byte(weakestConflicting[g.mode]), array(places[g]), array(ids[g])}, nil, nil)
	}
}

// releaseForWaiters briefly releases the locks that the Occupier's session holds in place of other nodes' row locks, if a session waits for one. They
// are only a best-effort hint for SKIP LOCKED and NOWAIT, and must not block an apply worker or an ordinary statement.
func (o *Occupier) releaseForWaiters(ctx context.Context) {
	results, err := o.session.run(ctx, func(b *pgconn.Batch) { b.ExecParams(waitersSQL, nil, nil, nil, nil) })
	if err == nil && len(results[0].Rows) == 0 && o.session.conn.TxStatus() == 'T' {
		return
	}
	if err == nil {
		o.noteBlocked(results[0].Rows)
		// An error needs no handling here: it closes the session, which releases the row locks too.
		_, _ = o.session.run(ctx, func(b *pgconn.Batch) { b.ExecParams("ROLLBACK", nil, nil, nil, nil) })
	}
	if o.locked = nil; await.Sleep(ctx, releasePause) == nil {
		o.follow(ctx)
	}
}

func (o *Occupier) noteBlocked(pids [][][]byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for s := range o.occupations {
		if slices.ContainsFunc(pids, func(row [][]byte) bool { return string(row[0]) == fmt.Sprint(s.pid) }) {
			s.blocked.Store(true)
		}
	}
}
