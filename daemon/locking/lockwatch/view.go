package lockwatch

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
	"mtm/sql/channel"
	"mtm/sql/schema"
)

// This file answers the view mtm.locks.

// viewLimit bounds an answer; the reader waits a little longer.
const viewLimit = 4 * time.Second

// viewTurn lets readers that ask at the same time share one reading.
type viewTurn struct {
	turn     chan struct{}  // who has put a value in owns the fields below
	began    time.Time      // of the last reading
	database mtm.DatabaseID // for which it was made
	reading  channel.View[schema.Lock]
}

// Answering returns a function that answers channel.Locks in a database, and passes every other request to next.
func (w *Watcher) Answering(database mtm.DatabaseID, next channel.AnswerFunc) channel.AnswerFunc {
	return func(ctx context.Context, r channel.Request) (any, *mtm.Error) {
		if r.Kind == channel.Locks {
			return w.readView(ctx, database)
		}
		return next(ctx, r)
	}
}

// readView returns a reading of mtm.locks that begins after the call. Its rows are shared, and must not be changed.
func (w *Watcher) readView(ctx context.Context, database mtm.DatabaseID) (none channel.View[schema.Lock], _ *mtm.Error) {
	asked, v := time.Now(), &w.view
	ctx, cancel := context.WithTimeout(ctx, viewLimit)
	defer cancel()
	select {
	case v.turn <- struct{}{}:
		defer func() { <-v.turn }()
	case <-ctx.Done():
		return none, &mtm.Error{Code: "55000", Msg: "could not collect the cluster's locks: " + ctx.Err().Error()}
	}
	if v.database == database && v.began.After(asked) {
		return v.reading, nil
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
	v.began, v.database, v.reading = began, database, channel.View[schema.Lock]{Rows: rows, Missing: strings.Join(gaps, "; ")}
	return v.reading, nil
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
