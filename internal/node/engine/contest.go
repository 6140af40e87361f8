package engine

import (
	"fmt"
	"time"

	"mtm"
	"mtm/logrep"
	"mtm/sql/gateway"
)

// busyAfter is how long an older local transaction's statement must have run for a remote transaction that it blocks to wait, rather than abort it.
// The statement may then finish, or reach the running time from which an older transaction is protected, and the remote one is refused instead.
const busyAfter = 5 * time.Millisecond

// arbitrate settles a conflict between a remote transaction that is being applied and a local session that blocks it. Refusing the remote
// transaction is always safe, because this node has not voted for it.
func (s *sink) arbitrate(c logrep.Contest) logrep.Verdict {
	if _, open := s.gateway.Holds(int32(c.PID)); open {
		// The blocking session is committing a transaction that cannot be prepared, and keeps it open meanwhile. The zero Verdict passes the
		// conflict on to sink.Conflict, which treats that transaction as prepared: the state machine then lets the older of the two win.
		return logrep.Verdict{}
	}
	holder := s.gateway.Standing(int32(c.PID))
	verdict := rules{node: s.node, now: uint64(time.Now().UnixMicro()), longAfter: s.gateway.LongAfter(), title: s.gateway.RowTitle}.
		judge(c, s.ages.wall(c.Age), holder)
	if holder.Direct && verdict.Refuse != nil {
		blockedByDirect(s.log, c.PID)
	}
	return verdict
}

// ofDDL returns the age of a transaction that began at wall and holds a table lock: it is older by mtm.HeadStart, so that it wins conflicts. The
// result is 0 if wall is not a plausible timestamp.
func (a *ages) ofDDL(wall uint64) uint64 {
	start := mtm.StartOf(wall, uint64(time.Now().UnixMicro()))
	if start <= mtm.HeadStart {
		return 0
	}
	return a.of(start - mtm.HeadStart)
}

// rules decides lock conflicts between apply workers and local sessions, as of the time now. Ages are by this node's clock.
type rules struct {
	node      mtm.NodeID
	now       uint64
	longAfter time.Duration
	title     func(pid int32, blocked mtm.GID, after time.Time) gateway.RowTitle
}

// judge decides a conflict between a remote transaction of age remote and the local session (holder) that blocks it. The holder wins if it holds
// a table lock or has worked for long, and would also win by age once both are prepared. The zero Verdict aborts the holder's transaction.
func (r rules) judge(c logrep.Contest, remote uint64, holder gateway.Standing) logrep.Verdict {
	winner := mtm.Winner{LockOwner: mtm.LockOwner{Node: r.node, PID: c.PID}, Began: c.Began}
	// Aborting the holder's transaction would not release its advisory lock, so the remote transaction must lose.
	if c.Advisory && (c.Began == 0 || holder.Direct || holder.KeepsAdvisoryLocks) {
		winner.Advisory = true
		return logrep.Verdict{Refuse: mtm.LostTo(r.node, winner, "holds an advisory lock")}
	}
	// The zero Verdict aborts the blocking local session's transaction. That is the result if the session has no transaction to protect (Began
	// is 0). It is also the result if the session is committing and itself waits for a lock, since any change of the cluster's membership would
	// have to wait for that commit.
	if c.Began == 0 || holder.Committing && c.Waits {
		return logrep.Verdict{}
	}
	if verdict, settled := r.tentative(c, holder); settled {
		return verdict
	}
	// The local transaction that holds the lock is already being aborted, so refusing the remote transaction that waits for it would abort both.
	if holder.Aborted {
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

// refuse fails the remote transaction in favor of the local session whose lock blocks it. But that session may have locked a row in PostgreSQL
// before it got the row's cluster-wide lock. If another session owns that lock, the local session loses instead. While the cluster has not answered
// who owns it, the remote transaction waits.
func (r rules) refuse(c logrep.Contest, winner mtm.Winner, why string) logrep.Verdict {
	title := r.title(int32(c.PID), c.GID, c.Asked)
	if title != gateway.RowsEntitled {
		return logrep.Verdict{Wait: title == gateway.RowsUndecided}
	}
	return logrep.Verdict{Refuse: mtm.LostTo(r.node, winner, why)}
}

// tentative decides a conflict with a local session (holder) whose statement, such as SELECT FOR UPDATE, has locked rows in PostgreSQL but has no
// cluster-wide locks on them yet. The remote transaction normally waits: the holder soon learns whether another session owns the rows, and then
// releases them. A holder that waits for a lock itself is aborted, which at this stage only makes the gateway undo and rerun the statement. If the
// statement has run for long, settled is false: the caller's rule applies, by which an older, long-running transaction wins.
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
