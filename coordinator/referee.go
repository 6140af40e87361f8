package coordinator

import "mtm/internal/mtm"

// This file is about a node of two that goes on alone, by the referee's grant (generations.Arbiter). The argument is in
// docs/contributing/design-generations.md.

// AskReferee hands a request to the referee. → RefereeSaid, or nothing: what is not answered is asked again. A request
// or an answer that is repeated, late or lost does no harm.
type AskReferee struct {
	Request mtm.RefereeRequest
}

// RefereeSaid: the referee has answered.
type RefereeSaid struct {
	Answer mtm.RefereeAnswer
}

func (AskReferee) action() {}
func (RefereeSaid) event() {}

// sole reports whether this node goes on alone.
func (n *Node) sole() bool { return n.m.Sole() }

// quorum reports whether s may accept, or promise, for all: a majority of the acceptors, or a node that goes on alone.
// Of two configured nodes a majority is both, so whatever was decided before was accepted by this one, and whatever
// its peer may yet decide needs this one. What was begun with other configured nodes is theirs to decide.
func (n *Node) quorum(t *txn, s mtm.NodeSet) bool {
	if n.ofEarlierEpoch(t.gid) {
		return false
	}
	if n.cfg.Plant.AcceptorsNow {
		return s.IsMajorityOf(n.gen.Configured)
	}
	return s.IsMajorityOf(t.acceptors) || n.sole() && s.Has(n.cfg.ID) && t.acceptors == n.gen.Configured
}

// resolveAlone ends what is in doubt when this node begins to go on alone: nobody else is asked.
func (n *Node) resolveAlone() {
	if !n.sole() {
		return
	}
	for _, t := range sorted(n.txns) {
		if t.outcome != undecided || t.gid.Gen == n.gen.Num || t.unsent() {
			continue
		}
		if !t.orphan {
			n.makeOrphan(t)
		}
		n.startAttempt(t)
	}
}

// needsGrant reports whether this node holds a transaction in doubt that would need its peer, if other nodes were configured.
func (n *Node) needsGrant() bool {
	if !n.sole() {
		return false
	}
	for _, t := range n.txns {
		if t.outcome == undecided && t.acceptors == n.gen.Configured && t.held() {
			return true
		}
	}
	return false
}

// leaveSole forgets the commits that this node has chosen alone, and put off. Its mark lists them as undecided, so the peer must accept
// them first: else it could abort them when it goes on alone in its turn.
func (n *Node) leaveSole() {
	if !n.gen.Sole() {
		return
	}
	for _, t := range n.waiting {
		if t.putOff() {
			t.learned, t.retryAt = false, n.now
		}
	}
}
