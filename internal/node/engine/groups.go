package engine

import (
	"mtm"
	"mtm/coordinator"
)

// This file is what the gate knows of groups.

// waryFor is how many transactions leave alone, and can be aborted without a round trip, after a conflict between nodes.
const waryFor = 16

// number carries out coordinator.AskNumber. Like Permitted, the answer is posted under the lock.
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

// sending notes how the clients' transactions in p leave. It is called for each copy of p.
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

// eachCommit calls do for the commit of that name, or for those in the group of that name; mu is held.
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
