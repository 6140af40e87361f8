package main

import (
	"strings"

	"mtm/coordinator"
	"mtm/internal/mtm"
)

// This file is about planned work: nodes that step out of the generation in a lull, and come back.

// modeRolling is run when it is asked for: nothing fails, an operator takes one node after the other out and back, and no commit may
// be aborted for that.
const modeRolling = "rolling"

// plantQuietEarly is found in mode rolling: a member says that it is quiet while a commit waits for votes.
const plantQuietEarly = "quiet-early"

// lullMax is Config.Lull, in milliseconds.
const lullMax = 1000

// setLulls gives lulls to mode rolling, and to every other run without a planted fault.
func (w *world) setLulls() {
	if w.mode == modeRolling {
		w.plan = plan{
			mode: modeRolling, plant: w.plant, hasReferee: w.hasReferee, streamed: w.streamed,
			nodes: w.plan.nodes, clients: 2 * w.plan.nodes, txns: 40, keys: 12, faultsUntil: 4 * second,
			delay: min(w.delay, 5*ms), fsync: min(w.fsync, 2*ms), tick: w.tick, waitLoc: w.waitLoc, spill: w.spill, empty: w.empty,
			compact: w.compact, batch: w.batch, limit: w.limit, reserve: w.reserve, resolve: w.resolve, repeat: w.repeat,
		}
		w.hasReferee = w.hasReferee || w.plan.nodes == 2
	}
	if w.mode == modeRolling || w.plant == "" && w.seed%2 == 1 {
		w.lull = lullMax
	}
}

// roll takes the next node out once all are online, and a referee has seen that, as mtmctl drain does.
func (w *world) roll(turn int) {
	w.after(w.between(20*ms, 200*ms), func() {
		if w.calm {
			return
		}
		for _, n := range w.nodes {
			if !n.alive || n.brain.Status().Online != w.all || w.hasReferee && w.referee.rules.State().Floor == 0 {
				w.roll(turn)
				return
			}
		}
		n := w.nodes[turn%len(w.nodes)]
		n.stepOut(60_000)
		n.whenExcluded(func() {
			n.stepIn()
			w.after(100*ms, func() { w.roll(turn + 1) })
		})
	})
}

// stepOutFault is leaveFault for a run with lulls: the node comes back at any stage.
func (n *node) stepOutFault() {
	life := n.life
	n.stepOut(n.w.between(0, 500))
	n.w.after(n.w.between(0, 600*ms), func() {
		if n.alive && n.life == life {
			n.stepIn()
		}
	})
}

func (n *node) stepOut(patience uint64) {
	n.w.tracef("n%d STEPS OUT", n.id)
	n.push(coordinator.StepOut{Patience: patience})
}

func (n *node) whenExcluded(do func()) {
	n.w.after(n.w.between(10*ms, 150*ms), func() {
		if s := n.brain.Status(); s.Out && !s.Generation.Members.Has(n.id) {
			do()
			return
		}
		n.whenExcluded(do)
	})
}

// stepIn undoes stepOut, or restarts the node's process.
func (n *node) stepIn() {
	n.w.stepIns++
	if n.w.chance(0.5) {
		n.w.tracef("n%d STEPS IN", n.id)
		n.push(coordinator.StepIn{Life: 1000 + n.w.stepIns}) // no process has such a number
		return
	}
	n.push(coordinator.Leave{})
}

// checkPlanned fails a run of mode rolling in which a commit was aborted for a change of generation.
func (w *world) checkPlanned(gid mtm.GID, err *mtm.Error) {
	for _, cause := range []string{"moved on to", "out of reach", "lost before it voted"} {
		if w.mode == modeRolling && strings.Contains(err.Detail, cause) {
			w.fail("%s was aborted by planned work: %s", gid, err.Detail)
		}
	}
}
