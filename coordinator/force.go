package coordinator

import (
	"slices"

	"mtm"
)

// This file carries out a forced quorum (generations/force.go; the argument is in docs/design-generations.md).
//
// F4: no transaction crosses into a later epoch. One kept node, the source, ends all of them before it enters the forced generation.
// The others learn those outcomes by recovery, and no ballot counts any more.

// Seal is the first step of a forced quorum, on each kept node: it votes for Gen, durably, and from then on learns nothing from the
// lost nodes. It is ignored while one of those is connected. Survivor tells whether it was done.
type Seal struct {
	Gen mtm.Generation
}

// Force is the second step, on the source, once all members of Gen are sealed for it: it commits Commit, aborts what else is in
// doubt, and enters Gen. It is not remembered: after a restart, plan again.
type Force struct {
	Gen    mtm.Generation
	Commit []mtm.GID
}

// LaterEpoch tells of another node's generation. If that is of a later epoch, and this node is not sealed, it is superseded.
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

// ofEarlierEpoch reports whether a forced quorum decides the transaction, instead of its acceptors.
func (n *Node) ofEarlierEpoch(gid mtm.GID) bool {
	return n.m != nil && mtm.Epoch(gid.Gen) < n.m.Epoch()
}

// driveForce brings the source nearer to the forced generation, and reports whether it has entered it.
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

// endEarlierEpochs decides what is in doubt of earlier epochs, and forgets the commits that no recovery will bring.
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

// held reports whether this node can commit the transaction without help.
func (t *txn) held() bool {
	return t.journaled && t.local == localPrepared || t.open && !t.accepted.IsZero()
}

// retiredSeqs is more sequence numbers than a lost node can have used without this node's knowledge.
const retiredSeqs = 1_000_000_000_000

// retireLostOrigins counts all numbers that the lost nodes may have used as finished. A node that is added under such an ID then
// reuses none, and no copy is sent what this node journaled of a recovery and never applied.
func (n *Node) retireLostOrigins(kept mtm.NodeSet) {
	for _, id := range allOrigins {
		if !kept.Has(id) && (n.gen.Configured.Has(id) || n.seen[id] != nil) {
			n.forget(id, (n.seenOf(id).upto/retiredSeqs+1)*retiredSeqs)
		}
	}
}

// receiveAcrossEpochs handles what a forced quorum takes out of the protocol, and reports whether m was such a message.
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
		// The source may enter the forced generation and commit before this node hears of that. A spilled payload is not sent again.
		ahead := n.sealed() && !n.ofEarlierEpoch(gid) && n.m.State().Vote.Members.Has(m.From)
		if !ahead || !n.keep(b) {
			n.drop(b.Payload)
		}
	case mtm.RecoverTxn:
		n.drop(b.Payload)
	case mtm.Decided:
		// Commits come by recovery, in their order. An abort may be needed before that can begin (txn.returns).
		trusted := !n.m.Detached() && n.m.OnlinePeers().Has(m.From)
		if trusted && (!b.Commit || n.finished(gid) || n.isForgotten(gid)) {
			n.onDecided(m.From, b)
		}
	}
	if asks && n.m.Online() && n.gen.Configured.Has(m.From) {
		n.tellEarlier(m.From, gid)
	}
	return true
}

// subjectOf is the transaction that a message of the commit protocol would help to decide. asks: its sender waits for the outcome.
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

// tellEarlier answers for a transaction of an earlier epoch. This node is online, so it has all that were committed (F4).
func (n *Node) tellEarlier(to mtm.NodeID, gid mtm.GID) {
	if n.isForgotten(gid) || n.inBase(gid) {
		n.tellForgotten(to, gid)
		return
	}
	commit, _ := n.known(gid)
	n.send(to, mtm.Decided{GID: gid, Commit: commit})
}
