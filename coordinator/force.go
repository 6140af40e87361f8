package coordinator

import (
	"slices"

	"mtm"
)

// This file carries out a forced quorum, by which an operator lets a minority of "kept" nodes continue without the lost ones. See
// generations/force.go, and docs/design-generations.md for the safety argument.
//
// No transaction crosses into a later epoch (F4). One kept node, the source, ends all transactions before it enters the forced generation. The
// other kept nodes learn those outcomes by recovery, and Paxos ballots no longer count for them.

// Seal is the event for the first step of a forced quorum, by which an operator lets a minority continue without the lost nodes. Each
// remaining node durably votes for Gen, and from then on ignores the lost nodes. Seal has no effect while a lost node is connected;
// Node.Survivor shows whether it took effect.
type Seal struct {
	Gen mtm.Generation
}

// Force is the event for the second step of a forced quorum, by which an operator lets a minority continue. It goes to the node from which the
// others will recover, once all members of Gen have voted for Gen (see Seal). That node commits the transactions in Commit, aborts all others in
// doubt, and enters Gen. The event is not persisted: after a restart, plan again.
type Force struct {
	Gen    mtm.Generation
	Commit []mtm.GID
}

// LaterEpoch reports another node's generation. If Gen is of a later epoch than this node has voted for, a quorum was forced without this node,
// which is then dropped for good (superseded).
type LaterEpoch struct {
	Gen mtm.Generation
}

func (Seal) event()       {}
func (Force) event()      {}
func (LaterEpoch) event() {}

func (n *Node) stepForce(ev Event) {
	if n.m == nil || !n.started {
		return
	}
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

func (n *Node) sealed() bool { return n.m != nil && n.m.Sealed() }

// ofEarlierEpoch reports whether transaction gid began before an operator forced a quorum. The forced quorum, not Paxos, then decides its outcome.
func (n *Node) ofEarlierEpoch(gid mtm.GID) bool {
	return n.m != nil && mtm.Epoch(gid.Gen) < n.m.Epoch()
}

// driveForce advances an operator's forced quorum on the node that carries it out: it commits or rolls back all transactions, and then enters the
// forced generation. It reports whether it has entered.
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

// endEarlierEpochs decides all in-doubt transactions from before a forced quorum. One commits if this node has its changes, and it is listed in
// commit or a majority has accepted it. Commits that this node has only heard of become aborts, since no recovery will deliver them.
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

// held reports whether this node can commit t without getting it from another node: t is journaled and prepared here, or was held open in a
// session and accepted.
func (t *txn) held() bool {
	return t.journaled && t.local == localPrepared || t.open && !t.accepted.IsZero()
}

// retiredSeqs is an upper bound on the GID sequence numbers that a lost node can have used without this node's knowledge.
const retiredSeqs = 1_000_000_000_000

// retireLostOrigins marks all GID sequence numbers that the lost nodes may have used as finished. A node that is later added under a lost node's
// ID then reuses no GID. Nor is a new copy of this node sent transactions that this node journaled during a recovery and never applied.
func (n *Node) retireLostOrigins(kept mtm.NodeSet) {
	for _, id := range allOrigins {
		if !kept.Has(id) && (n.gen.Configured.Has(id) || n.seen[id] != nil) {
			n.forget(id, (n.seenOf(id).upto/retiredSeqs+1)*retiredSeqs)
		}
	}
}

// receiveAcrossEpochs handles the messages that must bypass the commit protocol because an operator has forced a quorum: those about transactions
// from before it, and all that reach a node which still waits for the forced generation or was left out of it. It reports whether it has consumed m.
func (n *Node) receiveAcrossEpochs(m mtm.Message) bool {
	if n.m == nil || n.m.Epoch() == 0 || n.cfg.Plant.HearsLost {
		return false
	}
	gid, asks := subjectOf(m.Body)
	if !n.m.Detached() && (gid.IsZero() || !n.ofEarlierEpoch(gid)) {
		return false
	}
	switch b := m.Body.(type) {
	case mtm.Prepare:
		// While this node waits to enter a forced generation, keep that generation's transactions: another node may enter it first and begin to
		// commit, and a large payload that was spilled to a file is not sent again.
		ahead := n.sealed() && !n.ofEarlierEpoch(gid) && n.m.State().Vote.Members.Has(m.From)
		if !ahead || !n.keep(b) {
			n.drop(b.Payload)
		}
	case mtm.RecoverTxn:
		n.drop(b.Payload)
	case mtm.Decided:
		// For a transaction from before a forced quorum, ignore news of a commit that this node lacks, because recovery delivers commits in the
		// right order. Accept news of an abort: recovery may be unable to begin without it (see txn.returns).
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

// answerEarlierEpoch sends node to the outcome of a transaction from before a forced quorum. This node must be online: it then has every such
// transaction that was committed, so an unknown one was aborted (F4).
func (n *Node) answerEarlierEpoch(to mtm.NodeID, gid mtm.GID) {
	if n.isForgotten(gid) || n.inBase(gid) {
		n.tellForgotten(to, gid)
		return
	}
	commit, _ := n.known(gid)
	n.send(to, mtm.Decided{GID: gid, Commit: commit})
}
