package lockwatch

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm"
	"mtm/cmd/mtmd/internal/localpg"
	"mtm/internal/pgpool"
	"mtm/proto/mtmpb"
	"mtm/sql/schema"
)

// This file answers the view mtm.locks.

// viewLimit bounds an answer; the reader waits a little longer.
const viewLimit = 4 * time.Second

// viewTurn lets readers that ask at the same time share one reading.
type viewTurn struct {
	turn    chan struct{} // who has put a value in owns the fields below
	began   time.Time     // of the reading that was published last
	missing string        // from it
}

// Answering returns a function that answers schema.AskLocks, and passes every other question to next. elsewhere connects to the database
// in which they are asked; nil: that is the home.
func (w *Watcher) Answering(elsewhere localpg.ConnectFunc, next func(context.Context, schema.Question) (string, *mtm.Error)) func(context.Context, schema.Question) (string, *mtm.Error) {
	return func(ctx context.Context, q schema.Question) (string, *mtm.Error) {
		if q.Text == schema.AskLocks && q.Admin {
			return w.publish(ctx, elsewhere)
		}
		return next(ctx, q)
	}
}

// publish fills mtm.locks with a reading that begins after the call, and says what is missing from it.
func (w *Watcher) publish(ctx context.Context, elsewhere localpg.ConnectFunc) (missing string, _ *mtm.Error) {
	asked, v := time.Now(), &w.view
	ctx, cancel := context.WithTimeout(ctx, viewLimit)
	defer cancel()
	select {
	case v.turn <- struct{}{}:
		defer func() { <-v.turn }()
	case <-ctx.Done():
		return "", viewFailure(ctx.Err())
	}
	if elsewhere == nil && v.began.After(asked) {
		return v.missing, nil
	}
	began := time.Now()
	nodes, err := w.collect(ctx, false)
	var rows []schema.Lock
	var gaps []string
	if err != nil {
		gaps = strings.Split(err.Error(), "\n")
	}
	for _, n := range nodes {
		if rows = append(rows, viewRows(n)...); len(n.Rows) >= maxRows {
			gaps = append(gaps, fmt.Sprintf("node %d: only %d locks are listed", n.Node, maxRows))
		}
	}
	if elsewhere != nil {
		return strings.Join(gaps, "; "), publishIn(ctx, elsewhere, rows)
	}
	if err := w.pg.Use(ctx, func(conn *pgx.Conn) error { return schema.PublishLocks(ctx, conn, rows) }); err != nil {
		return "", viewFailure(err)
	}
	v.began, v.missing = began, strings.Join(gaps, "; ")
	return v.missing, nil
}

func publishIn(ctx context.Context, connect localpg.ConnectFunc, rows []schema.Lock) *mtm.Error {
	conn, err := connect(ctx, pgpool.Locks)
	if err == nil {
		defer localpg.CloseNow(conn)
		err = schema.PublishLocks(ctx, conn, rows)
	}
	if err != nil {
		return viewFailure(err)
	}
	return nil
}

func viewFailure(err error) *mtm.Error {
	return &mtm.Error{Code: "55000", Msg: "could not collect the cluster's locks: " + err.Error()}
}

// viewRows lists a node's locks. One that both the lock manager and PostgreSQL have is listed once, as the manager's.
func viewRows(n *mtmpb.NodeLocks) (rows []schema.Lock) {
	type lock struct {
		pid                    uint32
		locktype, object, mode string
		granted                bool
	}
	lockOf := func(r *mtmpb.LockRow) lock { return lock{r.Pid, r.Locktype, r.Object, r.Mode, r.Granted} }
	managed, sessions := map[lock]bool{}, map[uint32]*mtmpb.LockSession{}
	for _, r := range n.Rows {
		if r.Source == mtmpb.LockSource_LOCK_SOURCE_MANAGER {
			managed[lockOf(r)] = true
		}
	}
	for _, s := range n.Sessions {
		sessions[s.Pid] = s
	}
	for _, r := range n.Rows {
		s, owner := sessions[r.Pid], ownerOf(n.Reserved[r.Pid])
		row := schema.Lock{
			Node: mtm.NodeID(n.Node), PID: r.Pid, GID: r.Gid, Scope: "cluster", Type: r.Locktype, Object: r.Object, Mode: r.Mode, Granted: r.Granted,
			Waited: r.Waited, OwnerNode: owner.Node, OwnerPID: owner.PID, User: s.GetUsename(), Application: s.GetApplicationName(), Query: s.GetQuery(),
		}
		if r.Source == mtmpb.LockSource_LOCK_SOURCE_POSTGRES {
			if row.Scope = "node"; managed[lockOf(r)] {
				continue
			}
		}
		for _, b := range r.Blockers {
			blocker := ownerOf(b)
			if reserver := n.Reserved[b.Pid]; reserver != nil && b.Node == n.Node {
				blocker = ownerOf(reserver)
			}
			row.BlockingNodes, row.BlockingPIDs = append(row.BlockingNodes, blocker.Node), append(row.BlockingPIDs, blocker.PID)
		}
		rows = append(rows, row)
	}
	return rows
}
