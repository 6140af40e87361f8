package engine

import (
	"fmt"
	"time"

	"mtm"
	"mtm/logrep"
	"mtm/sql/gateway"
)

// busyAfter is how long a statement must have run to be given the time to become long work.
const busyAfter = 5 * time.Millisecond

// arbitrate settles a conflict between a remote transaction that is being applied and a local session that blocks it. To refuse the remote
// one is always safe, because this node has not voted for it.
func (s *sink) arbitrate(c logrep.Contest) logrep.Verdict {
	if _, open := s.gateway.Holds(int32(c.PID)); open {
		return logrep.Verdict{} // as good as prepared
	}
	holder := s.gateway.Standing(int32(c.PID))
	verdict := rules{node: s.node, now: uint64(time.Now().UnixMicro()), longAfter: s.gateway.LongAfter(), title: s.gateway.RowTitle}.
		judge(c, s.ages.wall(c.Age), holder)
	if holder.Direct && verdict.Refuse != nil {
		blockedByDirect(s.log, c.PID)
	}
	return verdict
}

// ofDDL is of, with the head start of a transaction that holds a table lock; 0 if wall is no clock's.
func (a *ages) ofDDL(wall uint64) uint64 {
	start := mtm.StartOf(wall, uint64(time.Now().UnixMicro()))
	if start <= mtm.HeadStart {
		return 0
	}
	return a.of(start - mtm.HeadStart)
}

// rules decides contests at one moment. Ages are by this node's clock.
type rules struct {
	node      mtm.NodeID
	now       uint64
	longAfter time.Duration
	title     func(pid int32, blocked mtm.GID, after time.Time) gateway.RowTitle
}

// judge lets the holder win if it holds a table lock or has worked for long, and would also win once both are prepared. The zero verdict
// ends the holder's transaction. remote is the age of the transaction that waits.
func (r rules) judge(c logrep.Contest, remote uint64, holder gateway.Standing) logrep.Verdict {
	winner := mtm.Winner{LockOwner: mtm.LockOwner{Node: r.node, PID: c.PID}, Began: c.Began}
	if c.Advisory && (c.Began == 0 || holder.Direct || holder.KeepsAdvisoryLocks) { // to end its transaction would not release the lock
		winner.Advisory = true
		return logrep.Verdict{Refuse: mtm.LostTo(r.node, winner, "holds an advisory lock")}
	}
	if c.Began == 0 || holder.Committing && c.Waits { // a commit that waits for a lock also delays a change of generation
		return logrep.Verdict{}
	}
	if verdict, settled := r.tentative(c, holder); settled {
		return verdict
	}
	if holder.Aborted { // or both would lose
		return logrep.Verdict{}
	}
	start := r.now - min(uint64(c.Elapsed.Microseconds()), r.now)
	if holder.FirstTry != 0 {
		start = min(start, mtm.StartOf(holder.FirstTry, r.now))
	}
	older := start < mtm.StartOf(remote, r.now)
	switch {
	case (c.TableLock || holder.TableLock) && start-mtm.HeadStart < remote:
		return r.refuse(c, winner, "holds a table lock")
	case holder.SessionLock && start-mtm.HeadStart < remote:
		return r.refuse(c, winner, "holds a session-level advisory lock")
	case older && c.Worked >= r.longAfter:
		return r.refuse(c, winner, fmt.Sprintf("is older and has been running for %v", c.Elapsed.Round(time.Millisecond)))
	}
	return logrep.Verdict{Wait: older && !c.Waits && c.Busy >= busyAfter}
}

// refuse lets the holder win, unless its statement has locked a row that is another's in the cluster.
func (r rules) refuse(c logrep.Contest, winner mtm.Winner, why string) logrep.Verdict {
	title := r.title(int32(c.PID), c.GID, c.Asked)
	if title != gateway.RowsEntitled {
		return logrep.Verdict{Wait: title == gateway.RowsUndecided}
	}
	return logrep.Verdict{Refuse: mtm.LostTo(r.node, winner, why)}
}

// tentative is for a holder whose statement has locked rows that the cluster has not granted it yet. It finds out soon, and gives them up
// if they are another's. If it waits for a lock itself, aborting it only has that statement run again. If it is slow, it may be long work.
func (r rules) tentative(c logrep.Contest, holder gateway.Standing) (_ logrep.Verdict, settled bool) {
	switch {
	case c.Asked.Before(holder.Retreated):
		return logrep.Verdict{Wait: true}, true
	case !holder.Tentative:
		return logrep.Verdict{}, false
	case !c.Waits && c.Busy < r.longAfter:
		return logrep.Verdict{Wait: true}, true
	}
	return logrep.Verdict{}, c.Waits
}
