package lockwatch

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm"
	"mtm/proto/mtmpb"
	"mtm/sql/schema"
)

// This file answers the view mtm.locks.

// viewLimit bounds an answer; the reader waits a little longer.
const viewLimit = 4 * time.Second

// viewTurn lets readers that ask at the same time share one reading.
type viewTurn struct {
	turn     chan struct{}  // who has put a value in owns the fields below
	began    time.Time      // of the reading that was published last
	database mtm.DatabaseID // where
	missing  string         // from it
}

// Answering returns a function that answers schema.AskLocks in a database, and passes every other question to next.
func (w *Watcher) Answering(database mtm.DatabaseID, next func(context.Context, schema.Question) (string, *mtm.Error)) func(context.Context, schema.Question) (string, *mtm.Error) {
	return func(ctx context.Context, q schema.Question) (string, *mtm.Error) {
		if q.Text == schema.AskLocks && q.Admin {
			return w.publish(ctx, database)
		}
		return next(ctx, q)
	}
}

// publish fills mtm.locks with a reading that begins after the call, and says what is missing from it.
func (w *Watcher) publish(ctx context.Context, database mtm.DatabaseID) (missing string, _ *mtm.Error) {
	asked, v := time.Now(), &w.view
	ctx, cancel := context.WithTimeout(ctx, viewLimit)
	defer cancel()
	select {
	case v.turn <- struct{}{}:
		defer func() { <-v.turn }()
	case <-ctx.Done():
		return "", viewFailure(ctx.Err())
	}
	if v.database == database && v.began.After(asked) {
		return v.missing, nil
	}
	began := time.Now()
	nodes, err := w.collect(ctx, database, false)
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
	joinTurns(rows)
	if err := w.use(ctx, database, func(conn *pgx.Conn) error { return schema.PublishLocks(ctx, conn, rows) }); err != nil {
		return "", viewFailure(err)
	}
	v.began, v.database, v.missing = began, database, strings.Join(gaps, "; ")
	return v.missing, nil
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
			Database: cmp.Or(s.GetDatabase(), r.Database),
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
