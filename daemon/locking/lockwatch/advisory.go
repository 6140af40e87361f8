package lockwatch

import (
	"context"
	"fmt"

	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
)

// listedLocks implements api.OtherLocks.
type listedLocks struct {
	w        *Watcher
	database mtm.DatabaseID
}

// AdvisoryElsewhere returns the cluster-wide advisory locks of the other members' sessions, in all databases. It fails if it may have missed one.
func (l listedLocks) AdvisoryElsewhere(ctx context.Context) (locks []mtm.AdvisoryLock, err error) {
	nodes, err := l.w.collect(ctx, mtm.HomeDatabase, false)
	if err != nil {
		return nil, fmt.Errorf("list the locks of other nodes: %w", err)
	}
	for _, n := range nodes {
		for i, row := range n.Rows {
			switch {
			case mtm.NodeID(n.Node) == l.w.cfg.NodeID || row.Source != mtmpb.LockSource_LOCK_SOURCE_MANAGER:
			case i == maxRows-1:
				return nil, fmt.Errorf("node %d has over %d locks", n.Node, maxRows)
			case row.Granted && row.Locktype == "advisory":
				mode, _ := mtm.ParseLockMode(row.Mode)
				locks = append(locks, mtm.AdvisoryLock{AdvisoryKey: advisoryKey(row.Object), Mode: mode})
			}
		}
	}
	return locks, nil
}

// advisoryKey parses the object that describeKey gives for an advisory lock.
func advisoryKey(object string) mtm.AdvisoryKey {
	var first, second int64
	if n, _ := fmt.Sscanf(object, "%d,%d", &first, &second); n == 2 {
		return mtm.AdvisoryKey{ClassID: uint32(first), ObjID: uint32(second), ObjSubID: 2}
	}
	return mtm.AdvisoryKey{ClassID: uint32(first >> 32), ObjID: uint32(first), ObjSubID: 1}
}
