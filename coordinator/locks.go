package coordinator

import (
	"mtm/coordinator/locks"
	"mtm/internal/mtm"
)

// This file connects the commit protocol to the manager of cluster-wide locks (package locks). It passes on the sessions' lock requests and the
// peers' messages, and tells the manager when the generation changes and when a lock holder's transactions are finished on all nodes.

// AcquireLock is a session's request for a cluster-wide lock. A LockAnswered action follows, unless WithdrawLock comes first.
type AcquireLock struct{ locks.Request }

// WithdrawLock cancels an AcquireLock, and releases the lock if it was granted meanwhile.
type WithdrawLock struct{ Ticket mtm.LockTicket }

// ReleaseLock releases a session's cluster-wide lock. After is the session's last transaction. The release waits until all members have committed
// that and the earlier ones, so that the lock's next holder sees their changes on any node.
type ReleaseLock struct {
	PID   uint32
	Key   mtm.LockKey
	Mode  mtm.LockMode
	After mtm.GID
}

// ReleaseLocks releases all cluster-wide locks of a session, once all members have finished the session's transactions up to After. It also
// cancels the session's pending lock requests.
type ReleaseLocks struct {
	PID   uint32
	After mtm.GID
}

// LockBatch is a sequence of AcquireLock, WithdrawLock, ReleaseLock and ReleaseLocks events that share one report to the lock master.
type LockBatch []Event

// LockAnswered is the action by which the state machine answers a session's request for a cluster-wide lock (AcquireLock). No event follows.
type LockAnswered struct{ locks.Answer }

// Marked is the action that tells all marks of the cluster (package turns), whenever they change. No event follows.
type Marked struct{ Marks []mtm.Mark }

// LocksLost lists the sessions whose cluster-wide locks were lost in a change of generation, so that other sessions may have held them. When the gate
// opens again (OpenGate), it must refuse the commits of the listed sessions. No event answers LocksLost.
type LocksLost struct{ PIDs []uint32 }

func (AcquireLock) event()   {}
func (WithdrawLock) event()  {}
func (ReleaseLock) event()   {}
func (ReleaseLocks) event()  {}
func (LockBatch) event()     {}
func (LockAnswered) action() {}
func (Marked) action()       {}
func (LocksLost) action()    {}

// LockClaims lists the cluster-wide locks that this node's sessions hold or wait for.
func (n *Node) LockClaims() []locks.Claim { return n.locks.Claims() }

// LockWaits lists which session waits for which in the whole cluster. The list is empty unless this node is the lock master.
func (n *Node) LockWaits() []locks.Wait { return n.locks.Waits() }

func (n *Node) newLocks() *locks.Manager {
	return locks.New(locks.Config{
		ID: n.cfg.ID, Incarnation: max(n.cfg.Incarnation, 1), Retransmit: n.cfg.Retransmit, Finished: n.finishedUpTo, Plant: n.cfg.Plant.Locks,
	})
}

// stepLocks passes an event to the lock manager after the rest of the node has handled it, and collects the manager's output.
func (n *Node) stepLocks(ev Event) {
	n.tellLocks(ev)
	if n.locks.Settling() && n.online() && (n.cfg.Plant.Locks.ReportsEarly || !n.hasEarlierWork()) {
		n.locks.Settle()
	}
	n.takeLocks()
}

func (n *Node) tellLocks(ev Event) {
	switch ev := ev.(type) {
	case LockBatch:
		for _, one := range ev {
			n.tellLocks(one)
		}
	case Tick:
		n.locks.Tick(ev.Now)
	case Received:
		if ev.Message.To == n.cfg.ID && ev.Message.From != n.cfg.ID {
			n.locks.Receive(ev.Message.From, ev.Message.Body)
		}
	case PeerUp:
		n.locks.PeerUp(ev.Node)
	case PeerDown:
		n.locks.PeerDown(ev.Node)
	case AcquireLock:
		n.locks.Acquire(ev.Request)
	case WithdrawLock:
		n.locks.Withdraw(ev.Ticket)
	case ReleaseLock:
		n.locks.Release(ev.PID, ev.Key, ev.Mode, ev.After)
	case ReleaseLocks:
		n.locks.ReleaseAll(ev.PID, ev.After)
	}
}

// enterLocks tells the lock manager that the generation has changed. If this node was excluded meanwhile, its sessions lose their locks, since other
// nodes may have taken them. Those sessions are reported (LocksLost) before the gate opens again.
func (n *Node) enterLocks() {
	n.locks.Enter(n.gen, n.m.IsDonor())
	n.takeLocks()
}

func (n *Node) takeLocks() {
	r := n.locks.Ready()
	for _, m := range r.Send {
		n.send(m.To, m.Body)
	}
	if r.NewMarks {
		n.do(Marked{r.Marks})
	}
	for _, a := range r.Answers {
		n.do(LockAnswered{a})
	}
	if len(r.Lost) > 0 {
		n.ready.Start = append(n.ready.Start, LocksLost{PIDs: r.Lost})
	}
}

// hasEarlierWork reports whether a transaction of an earlier generation can still commit here, or one of an earlier incarnation of this node on any
// member. Its session may have lost its cluster-wide locks, and their next holder must see its changes. So until none is left, this node withholds
// its report, without which the lock master grants nothing (rule K3 of package locks).
func (n *Node) hasEarlierWork() bool {
	for _, t := range n.txns {
		if t.coord != nil && !t.coord.permitted || t.gid.Gen < n.gen.Num && (t.holdsOrWill() || t.open) && !t.unsent() {
			return true
		}
	}
	return false
}

// finishedUpTo reports whether a session's cluster-wide locks may be released: its transactions up to last must be visible on all members, so that the
// next holder sees them (rule K5 of package locks). Commits are not tracked by session, so it checks last and every older acknowledged commit of this
// node, since a client may have chosen not to wait for the other members.
func (n *Node) finishedUpTo(last mtm.GID) bool {
	if t := n.txnOrPart(last); t != nil && !n.shownByAll(t) {
		return false
	}
	for _, txns := range []map[mtm.GID]*txn{n.txns, n.parts} {
		for _, t := range txns {
			if t.coord != nil && t.coord.replied && t.outcome == committed && t.gid.Seq < last.Seq && !n.shownByAll(t) {
				return false
			}
		}
	}
	return true
}
