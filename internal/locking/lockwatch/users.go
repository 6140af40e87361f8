package lockwatch

import (
	"context"
	"time"

	"mtm"
	"mtm/proto/mtmpb"
)

// OldestUser returns gateway.Config.OldestUser for a database. A node that does not answer is left out.
func (w *Watcher) OldestUser(database mtm.DatabaseID) func(context.Context, []mtm.TableName) time.Duration {
	return func(ctx context.Context, tables []mtm.TableName) (oldest time.Duration) {
		wanted := map[string]bool{}
		for _, table := range tables {
			_, object := describeKey(mtm.LockKey{Table: table})
			wanted[object] = true
		}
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
