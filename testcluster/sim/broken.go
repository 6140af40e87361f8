package main

import (
	"fmt"
	"slices"

	"mtm/coordinator"
	"mtm/internal/mtm"
)

// This file is about members that cannot apply what the others can, and about members that return with a backlog.

// Faults of coordinator.OutvotePlant.
const (
	plantNoMajority = "outvoted-by-no-majority"
	plantUnready    = "returns-unready"
)

const (
	codePoison  = "P0001" // of a transaction that fails on every node but its origin
	poisonKey   = 6
	returnPause = 2 * second
	longPause   = 3 * second
)

// breakage is what a node with sickBroken cannot do.
type breakage struct {
	key   int // the row that it cannot change; -1: all
	code  string
	until uint64
}

func (w *world) drawBreakage() breakage {
	b := breakage{key: pick(w.rng, -1, 0, 2), code: fmt.Sprintf("%s%03d", pick(w.rng, "22", "23", "42", "53", "58", "XX"), w.rng.IntN(1000))}
	if b.until = w.now + w.between(100*ms, 10*second); w.chance(0.5) || w.steady.trial.sickness != "" {
		b.until = w.faultsUntil
	}
	return b
}

// cannotChange reports whether the node's sickness keeps it from changing these rows.
func (n *node) cannotChange(images []image) bool {
	b := n.breakage
	return n.sickness == sickBroken && n.w.now < b.until && !n.w.calm && (b.key < 0 || slices.Contains(keysOf(images), b.key))
}

// refusalOf is why the node cannot apply these rows; nil: it can.
func (n *node) refusalOf(p mtm.Payload, images []image) *mtm.Error {
	switch {
	case n.w.steady.poison && slices.Contains(keysOf(images), poisonKey):
		return &mtm.Error{Code: codePoison, Msg: "no other node takes it", Unable: true}
	case n.cannotChange(images) && !p.Has(mtm.PayloadDDL):
		return &mtm.Error{Code: n.breakage.code, Msg: "broken", Unable: true}
	}
	return nil
}

// refusalNamed is S11 for the error of a transaction that no other node takes: the status must name a node that has refused it.
func (w *world) refusalNamed(gid mtm.GID) {
	named := func(r coordinator.Refusal) bool { return r.Count > 0 }
	if n := w.node(gid.Origin); n.alive && !slices.ContainsFunc(n.brain.Status().Refusals, named) {
		w.fail("S11 %s is refused, and n%d does not say by whom", gid, n.id)
	}
}

// watchReturn is S11 for a generation that was just elected: within returnPause, a node that it adds is online, or out again.
func (w *world) watchReturn(g mtm.Generation) {
	s := &w.steady
	if g.Num <= s.newest.Num {
		return
	}
	added := g.Members.Minus(s.newest.Members)
	if s.newest = g; w.mode != modeSteady || w.now < s.sickAt || added == 0 || s.sick.Len() > 1 || s.far != 0 || w.plan.nodes < 3 {
		return
	}
	w.after(returnPause, func() {
		witness := w.node(w.all.Minus(s.sick).IDs()[0])
		if !w.calm && s.newest == g && w.now > s.lastCommit()+returnPause/2 && !witness.brain.Status().Online.Contains(added) {
			w.fail("S11 the members of %v have waited %d ms for the backlog of nodes %v", g, returnPause/ms, added)
		}
	})
}

func (s *steady) lastCommit() uint64 {
	if len(s.commits) == 0 {
		return s.sickAt
	}
	return s.commits[len(s.commits)-1]
}

// watchPauses is S11 for a long pause: the status of a healthy node must name a node that commits wait for. A node whose
// sessions wait for its lease names the members that do not renew it.
func (w *world) watchPauses() {
	if w.calm {
		return
	}
	w.after(500*ms, w.watchPauses)
	names := func(id mtm.NodeID) bool {
		s := w.node(id).brain.Status()
		return s.Awaited != 0 || len(s.Slow) > 0 || s.Online != s.Generation.Configured || !w.node(id).readable()
	}
	if s := &w.steady; w.now > s.lastCommit()+longPause && !slices.ContainsFunc(w.all.Minus(s.sick).IDs(), names) {
		w.fail("S11 nothing has committed for %d ms, and no status says why", longPause/ms)
	}
}
