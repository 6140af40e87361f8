package main

import (
	"slices"

	"mtm/coordinator"
	"mtm/internal/mtm"
)

// This file is about groups and about commits in one round trip: which runs have them, what the drivers do, and what must hold.

// Faults that can be planted in them.
const (
	plantVotesIgnored = "votes-ignored"      // a resolver aborts what the origin may have committed
	plantLateVote     = "vote-after-promise" // a member votes although it has told a resolver that it had not
	plantOfferEarly   = "offer-early"        // the offer leaves before the origin's journal has the payload
	plantAbortAlone   = "abort-alone"        // the origin aborts what it has offered
	plantOneTripMany  = "one-trip-of-five"   // with five nodes, the votes of a majority count as those of all
	plantStrayParts   = "parts-as-strays"    // a restart rolls back the parts of a group
	plantHalfGroup    = "half-group"         // a restart takes a group that is partly committed for undecided
)

var groupPlants = []string{plantVotesIgnored, plantLateVote, plantOfferEarly, plantAbortAlone, plantOneTripMany, plantStrayParts, plantHalfGroup, plantMixedGroup}

// shortcuts says how a run uses groups and one round trip.
type shortcuts struct {
	groups, oneTrip bool
	wary            int    // Config.Wary
	linger          uint64 // Config.Linger
	crowd           bool   // many clients prefer one node, and seldom meet
}

// setShortcuts leaves one run in seven without them, and all with a fault planted elsewhere.
func (w *world) setShortcuts() {
	planted := slices.Contains(groupPlants, w.plant) || slices.Contains(steadyPlants, w.plant) || slices.Contains(pledgePlants, w.plant)
	if !planted && (w.plant != "" || w.seed%7 == 0) {
		return
	}
	s := &w.shortcuts
	s.groups, s.oneTrip, s.wary = planted || w.chance(0.9), planted || w.chance(0.8), pick(w.rng, 0, 0, 1, 4)
	s.linger = pick[uint64](w.rng, 10, 100, 100)
	if s.crowd = w.chance(0.5) || w.plant == plantHalfGroup; s.crowd {
		w.plan.clients, w.keys, w.txns = 14, pick(w.rng, 16, 60, 200), (w.txns+1)/2
		w.limit, w.streamed, w.spill = pick(w.rng, 6, 100), w.streamed/8, w.spill/4
	}
}

// setGroupTraps lets an origin die between the commits of a group's parts, and cuts it off for a moment just when it offers.
func (w *world) setGroupTraps() {
	if !w.shortcuts.groups && !w.shortcuts.oneTrip || w.mode == "calm" || w.mode == modeRolling || w.mode == modeSteady {
		return
	}
	w.traps = append(w.traps, &trap{kind: "FinishGroup", after: w.rng.IntN(3), do: pick(w.rng, trapCrash, trapPower), late: w.between(1, 2*ms)})
	for range w.rng.IntN(3) {
		w.traps = append(w.traps, &trap{kind: "Offer", after: w.rng.IntN(20), do: trapLateOffer})
	}
}

// lateOffer has the members resolve what n offers while n hears nothing of that, and the offers to one of them arrive meanwhile.
func (n *node) lateOffer(to mtm.NodeID) {
	w := n.w
	w.net.slowTo, w.net.slowUntil = to, w.now+w.between(20*ms, 3*w.resolve*ms)
	for _, o := range w.nodes {
		if o != n {
			w.net.broken[o.id][n.id] = true
			w.net.look(o.id, n.id, w.between(1*ms, 10*ms))
		}
	}
}

func (s shortcuts) configure(n *node, cfg *coordinator.Config) {
	cfg.OneTrip, cfg.Wary, cfg.Linger = s.oneTrip, s.wary, s.linger
	if s.groups {
		cfg.Joiner = joiner{n}
	}
	p := &cfg.Plant
	p.VotesIgnored, p.VoteAfterPromise, p.OfferEarly = n.w.plant == plantVotesIgnored, n.w.plant == plantLateVote, n.w.plant == plantOfferEarly
	p.AbortAlone, p.OneTripOfMany = n.w.plant == plantAbortAlone, n.w.plant == plantOneTripMany
	p.PartsAsStrays, p.HalfGroup = n.w.plant == plantStrayParts, n.w.plant == plantHalfGroup
	p.MixedGroup = n.w.plant == plantMixedGroup
}

// pickNode is where a client begins its next transaction.
func (w *world) pickNode(c *client) *node {
	if w.mode == modeSteady {
		if w.steady.trial.sickWrites && w.node(1).brain.Status().Generation.Members.Has(1) {
			return w.node(1)
		}
		healthy := w.all.Minus(w.steady.sick).IDs()
		return w.node(healthy[c.id%len(healthy)])
	}
	if w.shortcuts.crowd && w.chance(0.8) {
		return w.nodes[int(w.now/second)%len(w.nodes)]
	}
	return w.nodes[w.rng.IntN(len(w.nodes))]
}

// thinkTime lets the clients of a crowd begin together.
func (w *world) thinkTime() uint64 {
	if w.shortcuts.crowd {
		const beat = 250 * ms
		return beat - w.now%beat + w.between(0, 4*ms)
	}
	return w.between(1*ms, 120*ms)
}

// joiner is coordinator.Joiner for the simulator's payloads.
type joiner struct{ n *node }

func (joiner) Joinable(p mtm.Payload) bool { return p.Size%10 != 0 }

func (j joiner) Join(parts []mtm.Payload) mtm.Payload {
	var all []image
	for _, p := range parts {
		images, _ := j.n.content(p)
		all = append(all, images...)
	}
	j.n.w.payloads = append(j.n.w.payloads, all)
	return j.n.inline(mtm.Payload{Size: int64(len(j.n.w.payloads) - 1)})
}

// number carries out coordinator.AskNumber.
func (g *gate) number(gen uint64) {
	var ev coordinator.Numbered
	if g.gen == gen && g.next < g.below {
		ev.GID = mtm.GID{Origin: g.n.id, Gen: g.gen, Seq: g.next}
		g.next++
	}
	g.n.push(ev)
}

// leaving: an origin is about to send and journal what rec holds.
func (c *checker) leaving(n *node, rec mtm.RecPrepare) {
	if rec.GID.Origin != n.id || rec.Recovered {
		return
	}
	if rec.Payload.Parts.IsZero() {
		c.txns[rec.GID].group = nil
		return
	}
	parts := rec.Payload.Parts.Of(rec.GID)
	var images []image
	for _, gid := range parts {
		if c.txns[gid] == nil {
			c.w.fail("S1 group %s names %s, which a restart would not find in PostgreSQL", rec.GID, gid)
			return
		}
		images = append(images, c.txns[gid].images...)
	}
	sent, _ := n.content(rec.Payload)
	byKey := func(a, b image) int { return a.key - b.key }
	if !sameImages(slices.SortedStableFunc(slices.Values(sent), byKey), slices.SortedStableFunc(slices.Values(images), byKey)) {
		c.w.fail("S9 group %s has %v, and its parts %v", rec.GID, sent, images)
	}
	c.begin(rec.GID, sent, false)
	g := c.txns[rec.GID]
	g.parts, g.prepared = parts, mtm.Nodes(n.id)
	for _, gid := range parts {
		c.txns[gid].group = g
	}
}

// unitOf is the GID under which gid left its origin last.
func (c *checker) unitOf(gid mtm.GID) mtm.GID {
	if r := c.txns[gid]; r != nil {
		return r.unit().gid
	}
	return gid
}

// unit is what was voted on and accepted for r.
func (r *record) unit() *record {
	if r.group != nil {
		return r.group
	}
	return r
}

// committedParts: n has committed r, which may be a group, or a part of one.
func (c *checker) committedParts(n *node, r *record) {
	if g := r.group; g != nil {
		if g.committed = g.committed.With(n.id); g.rolled != 0 || g.toldNo != 0 {
			c.w.fail("S1 n%d commits a part of group %v, which is aborted", n.id, g.parts)
		}
	}
	for _, gid := range r.parts {
		p := c.txns[gid]
		c.whole(p, "committed in a group")
		if r.forced && p.committed == 0 { // its lost origin may have proposed it again
			p.group = r
		}
		if p.failed != nil || p.rolled != 0 || p.group != r {
			c.w.fail("S1 n%d commits a group with %s, which has failed (%v), was rolled back (%v), or has left it", n.id, gid, p.failed, p.rolled)
		}
		p.committed = p.committed.With(n.id)
		c.agree(gid, p)
	}
}

// writer is the client's transaction that changes row k for gid.
func (c *checker) writer(gid mtm.GID, k int) mtm.GID {
	if r := c.txns[gid]; r != nil {
		for _, part := range r.parts {
			if slices.ContainsFunc(c.txns[part].images, func(im image) bool { return im.key == k }) {
				return part
			}
		}
	}
	return gid
}

// partAnswer is like outcomeAnswer, for a part of which only the journal knows.
type partAnswer struct {
	coordinator.Action
	gid mtm.GID
}

// tellPart does what journal.Journal.Fate does.
func (n *node) tellPart(gid mtm.GID) {
	names := func(whole mtm.GID, parts mtm.Parts) bool {
		return whole == gid || whole.Origin == gid.Origin && parts.Has(gid.Seq)
	}
	touched, committed := false, false
	for i := n.disk.durable - 1; i >= 0 && !committed; i-- { // it is one of the last
		switch rec := n.disk.records[i].(type) {
		case mtm.RecPrepare:
			touched = touched || names(rec.GID, rec.Payload.Parts)
		case mtm.RecRecover:
			committed = committed || names(rec.GID, rec.Payload.Parts)
		case mtm.RecDecide:
			committed = committed || rec.Commit && names(rec.GID, rec.Parts)
		}
	}
	if touched || committed {
		n.w.check.told(n, gid, committed)
	}
}
