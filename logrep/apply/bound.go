package apply

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"mtm/internal/mtm"
	"mtm/internal/pg/blocking"
	"mtm/internal/pg/pgpool"
	"mtm/logrep/internal/lockwait"
	"mtm/logrep/internal/postgres"
)

// obstacle is the process, or else the prepared transaction, for which a job waits.
type obstacle struct {
	pid uint32
	gid string
}

func obstacleOf(w lockwait.Wait) obstacle { return obstacle{w.Blocker, w.GID} }

// obstacles says since when each has blocked a job, at every look.
type obstacles map[obstacle]time.Time

// keep forgets those for which the job's process pid waits no longer.
func (o obstacles) keep(pid uint32, waits []lockwait.Wait) {
	maps.DeleteFunc(o, func(known obstacle, _ time.Time) bool {
		return !slices.ContainsFunc(waits, func(w lockwait.Wait) bool { return w.PID == pid && obstacleOf(w) == known })
	})
}

// bound refuses job once w has lasted for Config.BlockLimit, whatever else has been decided about it. The search for deadlocks does not know
// which commit waits for a worker, so only this limit ends a cycle through one. A transaction that may be committed cannot be refused.
func (m *lockMonitor) bound(job *applyJob, w lockwait.Wait) {
	if job.obstacles == nil {
		job.obstacles = obstacles{}
	}
	since, known := job.obstacles[obstacleOf(w)]
	if !known {
		job.obstacles[obstacleOf(w)] = time.Now()
		return
	}
	limit := m.cfg.BlockLimit
	if w.App == postgres.AppRepair || w.App == pgpool.Upgrade.App { // writers are meant to wait for these
		limit += blocking.HoldLimit
	}
	switch {
	case job.insists || time.Since(since) < limit:
	case w.Blocker == 0:
		m.refuse(job, mtm.Conflict(fmt.Sprintf("node %d: blocked for %v by a transaction that was prepared on a direct connection", m.cfg.Node, limit)))
	default:
		winner := mtm.Winner{LockOwner: mtm.LockOwner{Node: m.cfg.Node, PID: w.Blocker}}
		m.refuse(job, mtm.LostTo(m.cfg.Node, winner, fmt.Sprintf("has blocked it for %v", limit)))
	}
}
