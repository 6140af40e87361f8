package engine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/coordinator"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/retry"
)

const (
	// winnerPoll is how often pg_stat_activity is read to see whether a transaction that won a conflict has ended. All
	// waiting losers share each read.
	winnerPoll = 10 * time.Millisecond
	// advisoryLimit bounds how long the loser of a conflict over an advisory lock delays its retry until the winning session holds no such lock. That
	// session may have released the conflicting lock, and keep others.
	advisoryLimit = time.Second
)

// taskPassDirect logs that a session on a direct connection blocks other nodes' transactions. Their clients wait or get 40001, and cannot see
// why, because the session's lock exists on this node only.
var taskPassDirect = retry.Task{
	Failure: "a session on a direct connection blocks the commits of other nodes",
	Hint:    "Find the process in pg_stat_activity on this node. Let its transaction end, or use pg_terminate_backend.",
}

func blockedByDirect(log *slog.Logger, pid uint32) {
	if !pgpool.IsOwn(pid) {
		taskPassDirect.Failed(log, fmt.Errorf("process %d holds a lock that they need", pid))
	}
}

// AwaitWinner blocks until w, the transaction that won a conflict, has ended, so that the loser's retry can succeed. w is either prepared on this
// node, or runs in one of this node's sessions; in that case AwaitWinner also waits for its commit.
func (e *Engine) AwaitWinner(ctx context.Context, w mtm.Winner) error {
	if !w.GID.IsZero() {
		return e.gate.large.await(ctx, w.GID)
	}
	m := e.current.Load()
	if m == nil {
		return errors.New("the node is not ready yet")
	}
	defer e.activity.use(w.Advisory)()
	tick := time.NewTicker(winnerPoll)
	defer tick.Stop()
	var commit mtm.GID
	for began, noted := time.Now(), time.Now(); ; {
		sessions, err := e.activity.read(ctx, e.cfg.Connect, began)
		if err != nil {
			return fmt.Errorf("read pg_stat_activity: %w", err)
		}
		standing := m.gateway.Standing(int32(w.PID))
		session, committing := sessions[w.PID], standing.Commit
		if w.Began == 0 {
			w.Began = session.began
		}
		if commit.IsZero() {
			commit = committing
		}
		runs := session.began != 0 && session.began == w.Began
		if w.Advisory {
			runs = session.advisory && time.Since(began) < advisoryLimit
		}
		if !runs && (committing.IsZero() || committing != commit) {
			return nil
		}
		if standing.Direct && time.Since(noted) > time.Second {
			noted = time.Now()
			blockedByDirect(e.cfg.Log, w.PID)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
	}
}

// CommitsWith reports whether node is a member of this node's generation.
func (e *Engine) CommitsWith(node mtm.NodeID) bool {
	s := e.Status()
	return s != nil && s.Generation.Members.Has(node)
}

// activity polls pg_stat_activity on behalf of all who wait for the winner of a conflict to end (AwaitWinner). It keeps a connection
// only while somebody waits.
type activity struct {
	mu    sync.Mutex
	users int
	// advisory counts the callers that wait for a session to release its advisory locks. While there are any, the periodic query of
	// pg_stat_activity reads pg_locks too.
	advisory int
	conn     *pgx.Conn
	readAt   time.Time
	// sessions is the last result of reading pg_stat_activity, by backend PID. Callers share the map, so it is replaced, never modified.
	sessions map[uint32]sessionActivity
}

type sessionActivity struct {
	began int64 // began is the start of the session's transaction in microseconds since 1970, or 0 if it is in none.
	// advisory is true if the session holds or awaits an advisory lock. It is filled in only while a transaction that has lost a conflict over an
	// advisory lock waits for the winner to release it, in order to retry.
	advisory bool
}

const activitySQL = `SELECT pid, COALESCE((extract(epoch FROM xact_start) * 1000000)::int8, 0),
	$1 AND pid IN (SELECT l.pid FROM pg_catalog.pg_locks l WHERE $1 AND locktype = 'advisory' AND l.pid IS NOT NULL) FROM pg_catalog.pg_stat_activity`

func (a *activity) use(advisory bool) (done func()) {
	locks := 0
	if advisory {
		locks = 1
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.users++
	a.advisory += locks
	// Discard the cached state of the sessions. If it was read without pg_locks, it shows no session with an advisory lock, so a conflict's loser that
	// waits for such a lock to be released would retry too early.
	a.readAt = time.Time{}
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.advisory -= locks
		if a.users--; a.users == 0 {
			a.disconnect()
		}
	}
}

func (a *activity) disconnect() {
	if a.conn != nil {
		localpg.CloseNow(a.conn)
		a.conn = nil
	}
}

// read returns the state of all sessions, by PID. It reuses the last result if that is younger than winnerPoll, and was read after
// the time after.
func (a *activity) read(ctx context.Context, connect localpg.ConnectFunc, after time.Time) (_ map[uint32]sessionActivity, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.readAt.After(after) && time.Since(a.readAt) < winnerPoll {
		return a.sessions, nil
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, questionLimit)
	defer cancel()
	if a.conn == nil {
		if a.conn, err = connect(ctx, pgpool.Winners); err != nil {
			return nil, err
		}
	}
	var pid uint32
	var one sessionActivity
	sessions, now := map[uint32]sessionActivity{}, time.Now()
	rows, _ := a.conn.Query(ctx, activitySQL, a.advisory > 0) // The error of Query is ignored, because ForEachRow returns it too.
	if _, err := pgx.ForEachRow(rows, []any{&pid, &one.began, &one.advisory}, func() error { sessions[pid] = one; return nil }); err != nil {
		a.disconnect()
		return nil, err
	}
	a.sessions, a.readAt = sessions, now
	return sessions, nil
}

// largeTransactions tracks the remote transactions with DDL or a spilled payload that are being applied here, or are prepared, so that the loser
// of a conflict can wait for them to end. Other transactions end too soon for that to be useful. The zero value is ready to use.
type largeTransactions struct {
	mu    sync.Mutex
	ended map[mtm.GID]chan struct{}
}

func (l *largeTransactions) begin(a coordinator.Apply) {
	if !a.Payload.Has(mtm.PayloadDDL) && a.Payload.Spill == "" {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ended == nil {
		l.ended = map[mtm.GID]chan struct{}{}
	}
	if l.ended[a.GID] == nil {
		l.ended[a.GID] = make(chan struct{})
	}
}

// end records that transaction gid no longer holds locks on this node, and wakes those who wait for it.
func (l *largeTransactions) end(gid mtm.GID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if c := l.ended[gid]; c != nil {
		close(c)
		delete(l.ended, gid)
	}
}

func (l *largeTransactions) find(gid mtm.GID) <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.ended[gid]
}

func (l *largeTransactions) await(ctx context.Context, gid mtm.GID) error {
	ended := l.find(gid)
	if ended == nil {
		return nil
	}
	select {
	case <-ended:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// lostTo takes e, the error of a transaction that lost a conflict against transaction winner. If winner is large, it returns a copy of e that
// names it as the Winner, so that a retry can wait for it. Otherwise it returns e.
func (l *largeTransactions) lostTo(e *mtm.Error, winner mtm.GID) *mtm.Error {
	if e == nil || winner.IsZero() || l.find(winner) == nil {
		return e
	}
	named := *e
	named.Winner = &mtm.Winner{GID: winner}
	return &named
}
