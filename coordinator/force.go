package coordinator

import (
	"slices"

	"mtm/internal/mtm"
)

// This file carries out a forced quorum. See generations/force.go, and docs/contributing/design-generations.md for the safety argument.
//
// No transaction stays undecided from one epoch to the next (rule F4): one kept node, the source, commits or aborts them all before it enters the
// forced generation. The other kept nodes get those outcomes by recovery, and Paxos no longer decides those transactions.

// Seal is the event for the first step of a forced quorum. Each kept node durably votes for Gen, and from then on ignores the lost nodes. Seal has no
// effect while a lost node is connected; Node.Survivor shows whether it took effect.
type Seal struct {
	Gen mtm.Generation
}

// Force is the event that completes a forced quorum. It goes to the source (ForcePlan.Source) once all kept nodes have voted for Gen (Seal). The
// source commits the transactions in Commit, aborts all others in doubt, and enters Gen. The event is not persisted: after a restart, mtmctl
// force-quorum must be run again.
type Force struct {
	Gen    mtm.Generation
	Commit []mtm.GID
}

// LaterEpoch tells the state machine of a generation that another node reports. If Gen is of a later epoch that this node has not voted for, this
// node is superseded.
type LaterEpoch struct {
	Gen mtm.Generation
}

func (Seal) event()       {}
func (Force) event()      {}
func (LaterEpoch) event() {}

func (n *Node) stepForce(ev Event) {
	switch ev := ev.(type) {
	case Seal:
		lost := n.gen.Configured.Minus(ev.Gen.Members)
		if n.gen.Configured.Has(n.cfg.ID) && n.up().Intersect(lost) == 0 && n.m.Seal(ev.Gen) {
			n.forcing = nil
			n.stopRecovery()
			n.checkGate()
		}
	case Force:
		if n.sealed() && n.m.State().Vote == ev.Gen && n.forcing == nil {
			n.forcing = &ev
		}
	case LaterEpoch:
		n.m.Supersede(ev.Gen)
	}
}

func (n *Node) sealed() bool { return n.m.Sealed() }

// ofEarlierEpoch reports whether transaction gid began in an earlier epoch. Its outcome is then not decided by Paxos, but by the forced quorum, from
// what the kept nodes knew of it (PlanForce).
func (n *Node) ofEarlierEpoch(gid mtm.GID) bool {
	return mtm.Epoch(gid.Gen) < n.m.Epoch()
}

// driveForce advances a forced quorum on the source. It finishes every transaction that is unfinished here, and then starts the forced generation. It
// reports whether that last step is done.
func (n *Node) driveForce() bool {
	if n.forcing == nil {
		return false
	}
	n.endEarlierEpochs(n.forcing.Commit)
	for _, t := range n.txns {
		if t.local != localFinished {
			return false
		}
	}
	if !n.idle() || !n.m.MayForce() {
		return false
	}
	n.retireLostOrigins(n.forcing.Gen.Members)
	n.forcing = nil
	n.m.Force()
	return true
}

// endEarlierEpochs decides the transactions that are in doubt at a forced quorum. One commits if it is held here, and either the plan (commit) lists
// it or a majority has accepted it. A commit that is not held here becomes an abort, since the kept nodes recover from this one, and no node is left
// to supply its changes.
func (n *Node) endEarlierEpochs(commit []mtm.GID) {
	for _, t := range sortedIf(n.txns, func(t *txn) bool { return n.ofEarlierEpoch(t.gid) }) {
		if t.local == localMissed {
			t.local, t.outcome = localNone, undecided
		}
		if t.outcome == undecided {
			t.told, t.learned = true, false
			n.setOutcome(t, t.held() && (t.chosen || slices.Contains(commit, t.gid)))
		}
	}
}

// held reports whether this node has t's changes, and so could commit t if all other nodes were lost. Either t is journaled and prepared here; or t
// is open here, and this node has accepted its outcome in Paxos.
func (t *txn) held() bool {
	return t.journaled && t.local == localPrepared || t.open && !t.accepted.IsZero()
}

// retiredSeqs is how far a lost node's GID counter is advanced, so that a new node with the same ID reuses no GID. It exceeds any count of
// transactions that the lost node can have run without this node's knowledge.
const retiredSeqs = 1_000_000_000_000

// retireLostOrigins runs in a forced quorum. It marks all GID sequence numbers that the lost nodes may have used as finished, so a new node with one
// of their IDs reuses no GID. A later copy of this node then also counts their transactions as done, and is not sent any that this node has journaled
// but never applied, which would make the two differ.
func (n *Node) retireLostOrigins(kept mtm.NodeSet) {
	for _, id := range allOrigins {
		if !kept.Has(id) && (n.gen.Configured.Has(id) || n.seen[id] != nil) {
			n.forget(id, (n.seenOf(id).upto/retiredSeqs+1)*retiredSeqs)
		}
	}
}

// receiveAcrossEpochs filters messages after a forced quorum. Paxos does not decide the transactions of earlier epochs, so messages about them must
// not reach the commit protocol. Nor may any message while this node is detached. The result is true if m was consumed here.
func (n *Node) receiveAcrossEpochs(m mtm.Message) bool {
	if n.m.Epoch() == 0 || n.cfg.Plant.HearsLost {
		return false
	}
	gid, asks := subjectOf(m.Body)
	if !n.m.Detached() && (gid.IsZero() || !n.ofEarlierEpoch(gid)) {
		return false
	}
	switch b := m.Body.(type) {
	case mtm.Prepare:
		// While this node is sealed, another kept node may enter the forced generation first and begin to commit. Buffer its transaction instead of
		// dropping it: large transactions are not retransmitted.
		ahead := n.sealed() && !n.ofEarlierEpoch(gid) && n.m.State().Vote.Members.Has(m.From)
		if !ahead || !n.keep(b) {
			n.drop(b.Payload)
		}
	case mtm.RecoverTxn:
		n.drop(b.Payload)
	case mtm.Decided:
		// This transaction is of an earlier epoch. Ignore its commit if this node lacks it, because recovery delivers commits in the right order.
		// Accept its abort: if its client's session here was lost, this node may still be trying to apply it again (txn.returns), and cannot recover
		// meanwhile.
		trusted := !n.m.Detached() && n.m.OnlinePeers().Has(m.From)
		if trusted && (!b.Commit || n.finished(gid) || n.isForgotten(gid)) {
			n.onDecided(m.From, b)
		}
	}
	if asks && n.m.Online() && n.gen.Configured.Has(m.From) {
		n.answerEarlierEpoch(m.From, gid)
	}
	return true
}

// subjectOf returns the transaction that a message of the commit protocol is about, or a zero GID for any other message. asks is true if the
// sender waits for the transaction's outcome.
func subjectOf(body mtm.Body) (gid mtm.GID, asks bool) {
	switch b := body.(type) {
	case mtm.Prepare:
		return b.GID, true
	case mtm.Vote:
		return b.GID, true
	case mtm.Accept:
		return b.GID, true
	case mtm.Collect:
		return b.GID, true
	case mtm.Offer:
		return b.GID, true
	case mtm.Accepted:
		return b.GID, false
	case mtm.Promised:
		return b.GID, false
	case mtm.Rejected:
		return b.GID, false
	case mtm.Decided:
		return b.GID, false
	}
	return mtm.GID{}, false
}

// answerEarlierEpoch sends a peer the outcome of a transaction of an earlier epoch. The forced quorum ended all of those (F4). This node must be
// online, and so have all commits: a transaction that it does not know was therefore aborted.
func (n *Node) answerEarlierEpoch(to mtm.NodeID, gid mtm.GID) {
	if n.isForgotten(gid) || n.inBase(gid) {
		n.tellForgotten(to, gid)
		return
	}
	commit, _ := n.known(gid)
	n.send(to, mtm.Decided{GID: gid, Commit: commit})
}
