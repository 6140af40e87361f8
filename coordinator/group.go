package coordinator

import (
	"cmp"
	"slices"

	"mtm/internal/mtm"
)

// This file implements groups. For every node but the origin, a group is one ordinary transaction, with its own GID and Paxos instance. On the
// origin, PostgreSQL holds the parts, each prepared by its client.
//
//   - G1. The parts were prepared at the same time, so none has seen or locked anything of another, and one transaction can do what all did.
//   - G2. Unless its group is aborted, a part has no outcome of its own. It is in Node.parts, not in Node.txns, and no message names it.
//   - G3. An aborted group is split: each part is sent again alone, unless the part itself has failed (carry.go).
//   - G4. All parts of a group are of one database, and of one generation.

// FinishGroup asks the driver to run COMMIT PREPARED for each of Parts, and to answer each with Finished. Work that needs a moment with no commit
// in progress, such as starting a copy of the node, must not run between the parts.
type FinishGroup struct {
	Parts []mtm.GID
}

func (FinishGroup) action() {}

// newGroup combines the transactions in parts into a group named gid. The group has the age of its youngest part, so that it wins no conflict
// that any part would lose.
func (n *Node) newGroup(gid mtm.GID, parts []*txn) *txn {
	g := n.newTxn(gid)
	g.local = localPrepared
	g.coord = &coord{members: n.gen.Members, prepared: true, permitted: true, isGroup: true, parts: parts, sentAt: n.now}
	names := mtm.Parts{First: slices.MinFunc(parts, func(a, b *txn) int { return cmp.Compare(a.gid.Seq, b.gid.Seq) }).gid.Seq}
	payloads := make([]mtm.Payload, len(parts))
	for i, p := range parts {
		payloads[i], g.age = p.payload, max(g.age, p.age)
		names.Mask |= 1 << (p.gid.Seq - names.First)
		p.coord.group, p.coord.members, n.parts[p.gid] = g, n.gen.Members, p
		p.coord.attempts.leaves(n.now)
		delete(n.txns, p.gid)
	}
	if gen := parts[0].gid.Gen; gen != gid.Gen && !n.cfg.Plant.Carry.OwnGen {
		names.Gen = gen
	}
	if g.payload = payloads[0]; len(parts) > 1 {
		g.payload = n.cfg.Joiner.Join(payloads)
	}
	g.payload.Flags, g.payload.Parts, g.payload.Database = payloads[0].Flags&mtm.PayloadDDL, names, payloads[0].Database
	return g
}

// txnOrPart returns the transaction named gid, whether it commits on its own or as a part of a group, or nil if this node does not track it.
func (n *Node) txnOrPart(gid mtm.GID) *txn { return cmp.Or(n.txns[gid], n.parts[gid]) }

// groupOf returns the group of which transaction gid is a part, or nil. Each attempt puts a transaction into a new group, so groupOf returns the
// newest: this node may not know yet that the earlier ones were aborted.
func (n *Node) groupOf(gid mtm.GID) (g *txn) {
	for _, t := range n.txns {
		if t.payload.Parts.Names(t.gid, gid) && t.outcome != aborted && (g == nil || t.gid.Seq > g.gid.Seq) {
			g = t
		}
	}
	return g
}

// abortPart marks part p as failed with why, and tries to abort its group. If the group commits all the same, so does p.
func (n *Node) abortPart(p *txn, why *mtm.Error) {
	p.failure = cmp.Or(p.failure, why)
	if g := p.coord.group; g.outcome == aborted {
		n.settleOwn(g)
	} else {
		n.abort(g, why)
	}
}

// finishGroup applies the outcome of this node's group g. If g is committed, each part is committed in PostgreSQL. If g is aborted, the parts stay
// prepared for now, since they may be carried.
func (n *Node) finishGroup(g *txn) {
	if g.outcome == aborted || len(g.coord.parts) == 0 {
		n.settled(g)
		return
	}
	g.local = localFinishing
	var a FinishGroup
	for _, p := range g.coord.parts {
		p.outcome, p.local, p.payload.Data = committed, localFinishing, nil
		a.Parts = append(a.Parts, p.gid)
	}
	n.doSoon(n.needsNoRecord(g), a)
}

func (n *Node) finishedPart(p *txn) {
	if p.local != localFinishing {
		return
	}
	p.local = localFinished
	if g := p.coord.group; !slices.ContainsFunc(g.coord.parts, func(p *txn) bool { return p.local != localFinished }) {
		n.settled(g)
	}
}

// haveParts records each part of a group, of any origin, as committed in this node's PostgreSQL, so that recovery does not apply it a second time.
func (n *Node) haveParts(group mtm.GID, parts mtm.Parts) {
	for _, gid := range parts.Of(group) {
		if gid.Seq > n.forgotten[gid.Origin] {
			n.have[gid.Origin] = n.have[gid.Origin].AddOne(gid.Seq)
		}
		n.seenOf(gid.Origin).decided(gid.Seq)
	}
}

// settleGroup follows up on this node's group g, which is finished here. If g is aborted, each part fails or is carried alone. If g is committed,
// each client is answered once no read on any member can miss the commit, or at once if the client has chosen not to wait for other nodes. g is
// forgotten when all members have finished it.
func (n *Node) settleGroup(g *txn) {
	c := g.coord
	over := c.done.Contains(n.holdersOf(g))
	if g.outcome == aborted {
		n.takeApart(g, over)
	}
	soon := n.needsNoRecord(g)
	c.replied = true
	for _, p := range c.parts {
		if !p.coord.replied && g.outcome == committed && n.showing(g).Contains(n.waitedFor(p)) {
			n.replySoon(soon, p)
		}
		c.replied = c.replied && p.coord.replied
	}
	if !c.replied || !over {
		return
	}
	if g.outcome == committed && n.now < c.sentAt+n.cfg.SlowAfter+3*n.reach() {
		n.pace.promptAt = n.now
	}
	n.outcomes[g.gid] = g.outcome == committed
	delete(n.txns, g.gid)
	n.dropUnshared(g.payload)
	for _, p := range c.parts {
		delete(n.parts, p.gid)
		if p.coord.permitted {
			n.doSoon(soon, Release{GID: p.gid})
		}
	}
	c.parts = nil
}

// takeApart splits the aborted group g. A part fails if it has an error of its own or may wait no longer; otherwise it is queued to be sent again,
// alone (G3). over says that all members have rolled g back. Until then no part is queued, because g's locks would block it on those members.
func (n *Node) takeApart(g *txn, over bool) {
	obstacle := n.obstacle()
	parts := g.coord.parts
	g.coord.parts = nil
	for _, p := range parts {
		p.coord.attempts.cause = g.sharedFailure()
		why := cmp.Or(p.failure, n.hopeless(p, obstacle))
		if why == nil && !over {
			g.coord.parts = append(g.coord.parts, p)
			continue
		}
		delete(n.parts, p.gid)
		n.txns[p.gid], p.coord.group = p, nil
		if why != nil {
			n.fail(p, why)
		} else {
			n.again(p)
		}
	}
}

var errGroupRefused = mtm.Conflict("It was sent together with other transactions, and a node refused one of them.")

// sharedFailure is the failure of group t as the client of any part may see it. An error about rows may quote those of another role's part.
func (t *txn) sharedFailure() *mtm.Error {
	if e := t.failure; e == nil || t.payload.Parts.Len() < 2 || e.NodeFault && !e.Unable {
		return e
	}
	return errGroupRefused
}

// dropUnshared releases p's spill file, unless it is still in use: a part shares the file with its group.
func (n *Node) dropUnshared(p mtm.Payload) {
	if p.Spill != "" && !n.Spills()[p.Spill] {
		n.drop(p)
	}
}

// isOwnGroup reports whether t is a group of this node whose parts PostgreSQL holds prepared one by one, so that each needs its own COMMIT PREPARED.
// It is false if this node lost the group in a crash before journaling it, and got it back from a peer as one transaction.
func (n *Node) isOwnGroup(t *txn) bool {
	return t.gid.Origin == n.cfg.ID && !t.payload.Parts.IsZero() && !t.recovered
}

var errRestarted = mtm.Conflict("The node was restarted.")

// startGroup reconciles this node's group g with PostgreSQL after a restart. held has the GIDs that are still prepared. If a part is missing and the
// journal has no outcome, the part cannot have been rolled back, since an abort is journaled first. So it was committed, and the other parts must
// commit too.
func (n *Node) startGroup(g *txn, held map[mtm.GID]bool) {
	g.local = localPrepared
	g.veils = g.gid.Gen < n.gen.Num
	n.veiled = n.veiled || g.veils
	c := &coord{members: n.gen.Members, sent: n.gen.Configured, prepared: true, replied: true, isGroup: true}
	g.coord = c
	for _, gid := range g.payload.Parts.Of(g.gid) {
		if held[gid] && n.txns[gid] == nil && g.outcome != aborted {
			p := &txn{gid: gid, local: localPrepared, failure: errRestarted, acceptors: g.acceptors, backoff: n.cfg.Retransmit}
			p.coord = &coord{members: n.gen.Members, prepared: true, replied: true, queued: true, group: g}
			c.parts, n.parts[gid] = append(c.parts, p), p
		}
	}
	begun := len(c.parts) < g.payload.Parts.Len()
	if n.cfg.Plant.HalfGroup {
		begun = len(c.parts) == 0
	}
	switch {
	case g.outcome != undecided:
		n.finish(g)
	case begun && g.tellsItself(n.cfg.ID):
		n.setOutcome(g, true)
	default:
		n.makeOrphan(g)
		n.abort(g, errRestarted)
	}
}
