package engine

import (
	"mtm/coordinator"
	"mtm/internal/mtm"
)

// This file holds the commit gate's support for groups, which commit several clients' transactions as one: their GIDs and their metrics.

// aloneAfterConflict is how many transactions after a conflict between nodes are committed without batching, and in two round trips instead of one.
// Another conflict is likely then, and this node can abort such a commit without asking another node, so the rows are unlocked sooner.
const aloneAfterConflict = 16

// number allocates a GID for a batch of transactions that commit as one (coordinator.AskNumber). Like the GIDs of clients' commits, the GID is
// queued for the state machine while g.mu is held, so that the state machine gets all GIDs in ascending order.
func (g *gate) number(gen uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	var ev coordinator.Numbered
	if g.gen == gen && g.next < g.below {
		ev.GID = mtm.GID{Origin: g.id, Gen: g.gen, Seq: g.next}
		g.next++
	}
	g.post(ev)
}

// sending notes, for each client's commit in message p, the GID under which it goes to the other nodes. That differs from the commit's own GID if
// it is sent in a batch (a group), which has a GID of its own. sending also updates the metrics of batches. It is called once for each recipient of
// p, but counts each transaction once.
func (g *gate) sending(p mtm.Prepare) {
	g.mu.Lock()
	defer g.mu.Unlock()
	gids, m := p.Payload.Parts.Of(p.GID), g.metrics.Groups
	if gids == nil {
		gids = []mtm.GID{p.GID}
	}
	grouped := 0
	for _, gid := range gids {
		c := g.waiting[gid]
		if c == nil || c.sentAs == p.GID {
			continue
		}
		if len(gids) > 1 {
			grouped++
		}
		if !c.sentAs.IsZero() {
			m.Resent.Inc()
		}
		if p.Payload.Has(mtm.PayloadOneTrip) {
			m.OneTrip.Inc()
		}
		c.sentAs = p.GID
	}
	if grouped > 0 {
		m.Sent.Inc()
		m.Parts.Add(float64(grouped))
	}
}

// eachCommit calls do for the client's commit named gid, if that still awaits its outcome. If gid names a batch in which several commits were sent
// to the other nodes, it calls do for each of those. The caller holds g.mu.
func (g *gate) eachCommit(gid mtm.GID, do func(*commit)) {
	if c := g.waiting[gid]; c != nil {
		do(c)
		return
	}
	for _, c := range g.waiting {
		if c.sentAs == gid {
			do(c)
		}
	}
}
