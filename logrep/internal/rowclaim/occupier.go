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

	"mtm"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/logkey"
	"mtm/logrep/internal/postgres"
)

const (
	occupySQL = "SELECT mtm.occupy_rows($1::oid, $2, $3::tid[], $4::text[])"
	// waitersSQL lists the processes that wait for the session, for a row or for a table.
	waitersSQL = "SELECT pid FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))"

	// While rows are occupied, waiters are looked for after firstLook, and then ever more rarely.
	firstLook, lastLook = 2 * time.Millisecond, 20 * time.Millisecond
	// wayFor is how long the rows stay free for those waiters.
	wayFor = time.Millisecond
)

// opposite is the weakest lock that keeps one in a mode away.
var opposite = map[mtm.LockMode]mtm.RowLockMode{
	mtm.ForUpdate.Mode(): mtm.ForKeyShare, mtm.ForNoKeyUpdate.Mode(): mtm.ForShare, mtm.ForShare.Mode(): mtm.ForNoKeyUpdate, mtm.ForKeyShare.Mode(): mtm.ForUpdate,
}

// Occupier locks rows on behalf of their holders on other nodes, in one transaction for all who ask. It gives way to whoever waits for
// it, so a row may be free at any moment. It is safe for concurrent use.
type Occupier struct {
	changed chan struct{} // capacity 1
	session session
	locked  map[mtm.LockedRow]bool // by the open transaction; nil: there is none

	mu    sync.Mutex
	stays map[*stay]bool // false: its rows are not locked yet
}

// stay is the rows that one client's statement is to find locked.
type stay struct {
	pid     uint32
	rows    []mtm.LockedRow
	ready   chan struct{}
	blocked atomic.Bool
}

// NewOccupier makes one that works while Run runs.
func NewOccupier(cfg postgres.Config) *Occupier {
	return &Occupier{changed: make(chan struct{}, 1), session: session{cfg: cfg, statement: occupySQL, limit: queryLimit}, stays: map[*stay]bool{}}
}

// Occupy keeps process pid from locking the rows in their modes, as far as it can, until leave is called. That reports whether the
// process has waited for one.
func (o *Occupier) Occupy(ctx context.Context, pid uint32, rows []mtm.LockedRow) (leave func() (blocked bool), err error) {
	s := &stay{pid: pid, rows: rows, ready: make(chan struct{})}
	o.change(func() { o.stays[s] = false })
	leave = func() bool {
		o.change(func() { delete(o.stays, s) })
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

// Run works until ctx ends.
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
				continue // or constant changes would put the next look off
			}
			looks = 0
		case <-timer.C:
			if looks++; !occupied {
				o.drop()
				continue
			}
			o.giveWay(ctx)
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

// follow locks the rows of the present stays, and no others.
func (o *Occupier) follow(ctx context.Context) {
	wanted, fresh := o.wanted()
	if !maps.Equal(wanted, o.locked) {
		if _, err := o.session.run(ctx, func(b *pgconn.Batch) { o.relock(b, wanted) }); err != nil {
			o.session.cfg.Log.Debug("could not lock rows that are held on other nodes", logkey.Error, err)
			wanted = nil
		}
		o.locked = wanted
	}
	for _, s := range fresh {
		close(s.ready)
	}
}

// wanted gives the rows of all stays, nil for none, and the stays that have not been told that theirs are locked.
func (o *Occupier) wanted() (rows map[mtm.LockedRow]bool, fresh []*stay) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for s, told := range o.stays {
		if !told {
			o.stays[s], fresh = true, append(fresh, s)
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

// relock leads from o.locked to wanted. Only the end of the transaction releases a row. Rows that it has tried before are tried again,
// since another session may have had them.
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
		b.ExecPrepared(prepared, [][]byte{fmt.Append(nil, g.relation), []byte(opposite[g.mode]), array(places[g]), array(ids[g])}, nil, nil)
	}
}

// giveWay frees the rows for a moment if anybody waits for one: a transaction that is being applied, or a statement that does not skip.
func (o *Occupier) giveWay(ctx context.Context) {
	results, err := o.session.run(ctx, func(b *pgconn.Batch) { b.ExecParams(waitersSQL, nil, nil, nil, nil) })
	if err == nil && len(results[0].Rows) == 0 && o.session.conn.TxStatus() == 'T' {
		return
	}
	if err == nil {
		o.noteBlocked(results[0].Rows)
		_, _ = o.session.run(ctx, func(b *pgconn.Batch) { b.ExecParams("ROLLBACK", nil, nil, nil, nil) }) // an error ends the session
	}
	if o.locked = nil; await.Sleep(ctx, wayFor) == nil {
		o.follow(ctx)
	}
}

func (o *Occupier) noteBlocked(pids [][][]byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for s := range o.stays {
		if slices.ContainsFunc(pids, func(row [][]byte) bool { return string(row[0]) == fmt.Sprint(s.pid) }) {
			s.blocked.Store(true)
		}
	}
}
