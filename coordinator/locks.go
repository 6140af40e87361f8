package coordinator

import (
	"mtm"
	"mtm/coordinator/locks"
)

// This file drives the lock manager (package locks), and tells it what it needs to know of transactions and generations.

// AcquireLock is a session's request for a cluster-wide lock. → LockAnswered, unless WithdrawLock comes first.
type AcquireLock struct{ locks.Request }

// WithdrawLock takes an AcquireLock back, even if it was granted meanwhile.
type WithdrawLock struct{ Ticket mtm.LockTicket }

// ReleaseLock gives up a session's lock, once all members have finished its transactions up to After.
type ReleaseLock struct {
	PID   uint32
	Key   mtm.LockKey
	Mode  mtm.LockMode
	After mtm.GID
}

// ReleaseLocks is ReleaseLock for all that a session holds or waits for.
type ReleaseLocks struct {
	PID   uint32
	After mtm.GID
}

// LockBatch is several of the events above, in order. They share one report to the master.
type LockBatch []Event

// LockAnswered ends an AcquireLock. No event comes back.
type LockAnswered struct{ locks.Answer }

// LocksLost names sessions whose locks others may have held. They must get no permit from the next OpenGate on. No event comes back.
type LocksLost struct{ PIDs []uint32 }

func (AcquireLock) event()   {}
func (WithdrawLock) event()  {}
func (ReleaseLock) event()   {}
func (ReleaseLocks) event()  {}
func (LockBatch) event()     {}
func (LockAnswered) action() {}
func (LocksLost) action()    {}

// LockClaims lists the cluster-wide locks that this node's sessions hold or wait for.
func (n *Node) LockClaims() []locks.Claim { return n.locks.Claims() }

// LockWaits lists who waits for whom, if this node is the lock master.
func (n *Node) LockWaits() []locks.Wait { return n.locks.Waits() }

func (n *Node) newLocks() *locks.Manager {
	return locks.New(locks.Config{
		ID: n.cfg.ID, Incarnation: max(n.cfg.Incarnation, 1), Retransmit: n.cfg.Retransmit, Finished: n.finishedUpTo, Plant: n.cfg.Plant.Locks,
	})
}

// stepLocks hands the manager its part of an event that the rest of the node has taken in.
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
		n.locks.PeerUp(ev.Node, ev.Locks)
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

// enterLocks tells the manager of the node's generation. LocksLost precedes the OpenGate of that generation.
func (n *Node) enterLocks() {
	n.locks.Enter(n.gen, n.m == nil || n.m.IsDonor())
	n.takeLocks()
}

func (n *Node) takeLocks() {
	r := n.locks.Ready()
	for _, m := range r.Send {
		n.send(m.To, m.Body)
	}
	for _, a := range r.Answers {
		n.do(LockAnswered{a})
	}
	if len(r.Lost) > 0 {
		n.ready.Start = append(n.ready.Start, LocksLost{PIDs: r.Lost})
	}
}

// hasEarlierWork reports whether a transaction whose locks may be lost can still become visible (K3): one of an earlier generation
// here, or one of this node's earlier incarnations on any member.
func (n *Node) hasEarlierWork() bool {
	for _, t := range n.txns {
		if t.coord != nil && !t.coord.permitted || t.gid.Gen < n.gen.Num && (t.holdsOrWill() || t.open) && !t.unsent() {
			return true
		}
	}
	return false
}

// finishedUpTo reports whether all members have finished, or show, a session's last transaction, and the earlier ones whose clients were
// answered before that (PayloadWaitLocal). Which session those belong to is not known here, so all count.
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
