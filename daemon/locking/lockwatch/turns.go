package lockwatch

import (
	"time"

	"mtm/coordinator/locks"
	"mtm/coordinator/turns"
	"mtm/daemon/engine"
	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
	"mtm/sql/schema"
)

// This file shows turns in mtm.locks. The search for deadlocks leaves them out, because a wait for a turn ends by itself.

const turnType = "turn"

var turnModes = map[turns.Standing]string{turns.Alone: mtm.LockExclusive.String(), turns.Shared: mtm.LockShare.String()}

func turnRows(uses []engine.TurnUse) (rows []*mtmpb.LockRow) {
	for _, u := range uses {
		row := &mtmpb.LockRow{Source: mtmpb.LockSource_LOCK_SOURCE_RETRY, Pid: u.PID, Locktype: turnType, Mode: turnModes[u.Standing]}
		if row.Granted = u.Standing != turns.Waiting; !row.Granted {
			row.Since, row.Waited = u.Since.UnixMicro(), time.Since(u.Since).Microseconds()
		}
		rows = append(rows, row)
	}
	return rows
}

// joinTurns lets the sessions that have a database's turn block those that wait for it.
func joinTurns(rows []schema.Lock) {
	nodes, pids := map[string][]mtm.NodeID{}, map[string][]uint32{}
	for _, r := range rows {
		if r.Type == turnType && r.Granted && len(pids[r.Database]) < locks.MaxBlockers {
			nodes[r.Database], pids[r.Database] = append(nodes[r.Database], r.Node), append(pids[r.Database], r.PID)
		}
	}
	for i := range rows {
		if r := &rows[i]; r.Type == turnType && !r.Granted {
			r.BlockingNodes, r.BlockingPIDs = nodes[r.Database], pids[r.Database]
		}
	}
}
