package engine

import (
	"fmt"
	"time"

	"mtm/internal/mtm"
	"mtm/logrep/apply"
	"mtm/sql/gateway"
	"mtm/sql/gateway/api"
)

// busyAfter applies when a local transaction blocks a younger one of another node. If the local statement has run this long, the remote transaction
// waits rather than abort it. The statement may then finish, or run long enough to win the conflict.
const busyAfter = 5 * time.Millisecond

// arbitrate settles a conflict between a remote transaction that is being applied and a local session that blocks it. Refusing the remote
// transaction is always safe, because this node has not voted for it.
func (s *sink) arbitrate(c apply.Contest) apply.Verdict {
	if _, open := s.gateway.Holds(int32(c.PID)); open {
		// The blocking session is committing a transaction that cannot be prepared, and keeps it open meanwhile. The cluster may already have decided
		// it, so give no ruling here: the conflict goes to the state machine (sink.Conflict), which lets the older of the two win.
		return apply.Verdict{}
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
	title     func(pid int32, blocked mtm.GID, after time.Time) api.RowTitle
}

// judge decides a conflict between a remote transaction, whose timestamp is remote, and the local session (holder) that blocks it. The holder wins if
// it is older and has worked for long, or if it holds a table lock and is older after a head start. The zero Verdict aborts its transaction.
func (r rules) judge(c apply.Contest, remote uint64, holder gateway.Standing) apply.Verdict {
	winner := mtm.Winner{LockOwner: mtm.LockOwner{Node: r.node, PID: c.PID}, Began: c.Began}
	// The holder took the lock inside a function, and the cluster has yet to grant it. If it is denied, the holder gives it up by itself.
	if c.Advisory && c.Asked.Before(holder.Ungranted) {
		return apply.Verdict{Wait: true}
	}
	// Aborting the holder's transaction would not release its advisory lock, so the remote transaction must lose.
	if c.Advisory && (c.Began == 0 || holder.Direct || holder.KeepsAdvisoryLocks) {
		winner.Advisory = true
		return apply.Verdict{Refuse: mtm.LostTo(r.node, winner, "holds an advisory lock")}
	}
	// Rule against the blocking local session (the zero Verdict) if it is in no transaction (Began is 0), and so has no work to lose. Do so too if it
	// is committing and itself waits for a lock, since any change of the cluster's membership would have to wait for that commit.
	if c.Began == 0 || holder.Committing && c.Waits {
		return apply.Verdict{}
	}
	if verdict, settled := r.tentative(c, holder); settled {
		return verdict
	}
	// The local transaction that holds the lock is already being aborted, so refusing the remote transaction that waits for it would abort both.
	if holder.Aborted {
		return apply.Verdict{}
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
	return apply.Verdict{Wait: older && !c.Waits && c.Busy >= busyAfter}
}

// refuse fails the remote transaction in favor of the local session that blocks it, provided that session is entitled to the rows: it may have locked
// them in PostgreSQL before getting their cluster-wide locks. If another session has those, the local one loses instead. While that is not known yet,
// the remote transaction waits.
func (r rules) refuse(c apply.Contest, winner mtm.Winner, why string) apply.Verdict {
	title := r.title(int32(c.PID), c.GID, c.Asked)
	if title != api.RowsEntitled {
		return apply.Verdict{Wait: title == api.RowsUndecided}
	}
	return apply.Verdict{Refuse: mtm.LostTo(r.node, winner, why)}
}

// tentative decides a conflict with a local session (holder) whose statement, such as SELECT FOR UPDATE, has locked rows in PostgreSQL and has yet to
// get their cluster-wide locks. The remote transaction normally waits, since the holder releases the rows if it is denied those locks. A holder that
// waits for a lock itself loses, but its client has seen no result yet, so the statement is just undone and rerun. If the statement has run for long,
// settled is false, and the caller decides by age.
func (r rules) tentative(c apply.Contest, holder gateway.Standing) (_ apply.Verdict, settled bool) {
	switch {
	case c.Asked.Before(holder.Retreated):
		return apply.Verdict{Wait: true}, true
	case !holder.Tentative:
		return apply.Verdict{}, false
	case !c.Waits && c.Busy < r.longAfter:
		return apply.Verdict{Wait: true}, true
	}
	return apply.Verdict{}, c.Waits
}
