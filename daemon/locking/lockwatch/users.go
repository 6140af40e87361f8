package lockwatch

import (
	"context"
	"maps"
	"slices"
	"time"

	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
)

// OldestUser returns gateway.DatabaseConfig.OldestUser for a database. A node that does not answer is left out.
func (w *Watcher) OldestUser(database mtm.DatabaseID) func(context.Context, []mtm.TableName) time.Duration {
	return func(ctx context.Context, tables []mtm.TableName) (oldest time.Duration) {
		wanted := objectsOf(tables)
		nodes, _ := w.collect(ctx, database, false)
		for _, n := range nodes {
			for _, row := range n.Rows {
				if row.Source == mtmpb.LockSource_LOCK_SOURCE_POSTGRES && row.Granted && wanted[row.Object] {
					oldest = max(oldest, time.Duration(row.Age)*time.Microsecond)
				}
			}
		}
		return oldest
	}
}

func objectsOf(relations []mtm.TableName) map[string]bool {
	objects := map[string]bool{}
	for _, relation := range relations {
		_, object := describeKey(mtm.LockKey{Table: relation})
		objects[object] = true
	}
	return objects
}

// ReadersElsewhere returns the sessions of other nodes that have read one of the relations in their open transaction. It leaves out a node that does
// not answer, and a session that may be waiting for the caller in turn: one that waits for a lock, or has locked one of them against readers.
func (l listedLocks) ReadersElsewhere(ctx context.Context, relations []mtm.TableName) []mtm.LockOwner {
	wanted := objectsOf(relations)
	readers, waiters := map[mtm.LockOwner]bool{}, map[mtm.LockOwner]bool{}
	nodes, _ := l.w.collect(ctx, l.database, false)
	for _, n := range nodes {
		for _, row := range n.Rows {
			owner := mtm.LockOwner{Node: mtm.NodeID(n.Node), PID: row.Pid}
			switch {
			case owner.Node == l.w.cfg.NodeID, owner.PID == 0, row.Source != mtmpb.LockSource_LOCK_SOURCE_POSTGRES:
			case !row.Granted:
				waiters[owner] = true
			case !wanted[row.Object]:
			case row.Mode == mtm.LockAccessShare.String():
				readers[owner] = true
			case row.Mode == mtm.LockAccessExclusive.String():
				waiters[owner] = true
			}
		}
	}
	return slices.DeleteFunc(slices.Collect(maps.Keys(readers)), func(o mtm.LockOwner) bool { return waiters[o] })
}
