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

// markMode is the mode of a transaction that has marks, or waits for them to go.
var markMode = mtm.LockRowExclusive.String()

func turnRows(uses []engine.TurnUse) (rows []*mtmpb.LockRow) {
	for _, u := range uses {
		row := &mtmpb.LockRow{Source: mtmpb.LockSource_LOCK_SOURCE_RETRY, Pid: u.PID, Locktype: turnType, Mode: turnModes[u.Standing]}
		if u.Marks {
			row.Mode = markMode
		}
		if row.Granted = u.Standing != turns.Waiting; !row.Granted {
			row.Since, row.Waited = u.Since.UnixMicro(), time.Since(u.Since).Microseconds()
		}
		rows = append(rows, row)
	}
	return rows
}

// joinTurns lets the sessions that have a database's turn, or marks in it, block those that wait for the same.
func joinTurns(rows []schema.Lock) {
	type awaited struct {
		database string
		marks    bool
	}
	nodes, pids := map[awaited][]mtm.NodeID{}, map[awaited][]uint32{}
	for _, r := range rows {
		if of := (awaited{r.Database, r.Mode == markMode}); r.Type == turnType && r.Granted && len(pids[of]) < locks.MaxBlockers {
			nodes[of], pids[of] = append(nodes[of], r.Node), append(pids[of], r.PID)
		}
	}
	for i := range rows {
		if r := &rows[i]; r.Type == turnType && !r.Granted {
			of := awaited{r.Database, r.Mode == markMode}
			r.BlockingNodes, r.BlockingPIDs = nodes[of], pids[of]
		}
	}
}
