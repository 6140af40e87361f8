package main

import (
	"slices"
	"strings"

	"mtm/coordinator"
	"mtm/internal/mtm"
)

// This file loses a majority for good, and has an operator force a quorum, as mtmctl force-quorum does, while the other faults go on.
// The operator's command crashes too. Lost nodes return in the middle of it and afterwards, and one may be added again as a copy.

// Faults of a forced quorum.
const (
	plantHearsLost  = "force-hears-lost"    // a sealed node learns outcomes from the lost nodes
	plantOneWitness = "force-one-witness"   // the plan ignores what the other kept nodes know
	plantAnySource  = "force-any-source"    // the source is a node that is behind
	plantAnyEpoch   = "force-any-donor"     // kept nodes that are behind elect a generation without the source
	plantNotTold    = "force-referee-alone" // the referee is not told
)

var forcePlants = []string{plantPledgeUnaccepted, plantHearsLost, plantOneWitness, plantAnySource, plantAnyEpoch, plantNotTold}

// forcer is the disaster, and the operator who recovers from it.
type forcer struct {
	w       *world
	keep    mtm.NodeSet
	lost    []*node
	attempt int                   // of the command; answers to an earlier one are void
	plan    coordinator.ForcePlan // the last that was handed to a source
	forced  bool                  // the kept nodes serve in a later epoch
	over    bool                  // the operator has nothing left to do
}

// forceNodes is how many nodes a seed has, and whether they have a referee.
func forceNodes(seed uint64, plant string) (nodes int, referee bool) {
	switch plant {
	case plantOneWitness, plantAnySource:
		return 4, false
	case plantAnyEpoch:
		return 6, false
	case plantNotTold:
		return 2, true
	}
	return []int{3, 3, 3, 2, 2, 4, 5, 6}[seed%8], seed%8 == 3 || seed%16 == 4
}

func (w *world) setForce() {
	w.awayChance, w.refereeGone = 0, 0
	w.txns += 6
	w.forcer = &forcer{w: w}
}

// start chooses the survivors. Often the others are cut off first, and go on without them for a while.
func (f *forcer) start() {
	w := f.w
	w.at(w.between(100*ms, w.faultsUntil*2/3), func() {
		size := len(w.nodes) / 2
		if w.chance(0.2) {
			size = 1
		}
		for _, i := range w.rng.Perm(len(w.nodes))[:size] {
			f.keep = f.keep.With(w.nodes[i].id)
		}
		if holder := w.referee.disk.Holder; holder != 0 {
			f.keep = w.all.Without(holder)
		}
		f.strike(pick(w.rng, 2*ms, 30*ms, w.between(30*ms, 1500*ms)))
	})
}

// strike ends all nodes but the kept ones within d.
func (f *forcer) strike(d uint64) {
	w := f.w
	w.tracef("DISASTER spares %v", f.keep)
	for _, id := range w.all.Minus(f.keep).IDs() {
		for _, kept := range f.keep.IDs() {
			if w.chance(0.7) {
				w.cutFor(id, kept, w.chance(0.7), w.between(d/2, d))
			}
		}
		w.after(w.between(d/2, d), w.node(id).leaveForEver)
	}
	w.after(d+1, func() {
		f.giveUp(w.all.Minus(f.keep))
		f.again()
	})
}

// giveUp takes nodes out of the cluster's history.
func (f *forcer) giveUp(nodes mtm.NodeSet) {
	for _, id := range nodes.IDs() {
		n := f.w.node(id)
		n.leaveForEver()
		n.lost, f.lost = true, append(f.lost, n)
	}
	f.keep = f.keep.Minus(nodes)
	f.w.all = f.keep
	f.w.check.fork(nodes)
}

// again runs the command anew, in a while, and once more unless it ends in time.
func (f *forcer) again() {
	f.attempt++
	attempt, w := f.attempt, f.w
	delay, patience := w.between(1*ms, 200*ms), uint64(2*second)
	if !w.calm && w.chance(0.4) {
		patience = w.between(1*ms, 40*ms) // mtmctl crashes
	}
	w.after(delay, func() {
		if f.attempt == attempt {
			f.survey(f.begin)
		}
	})
	w.after(delay+patience, func() {
		if f.attempt == attempt {
			f.again()
		}
	})
}

// survivorAnswer is carried out after all that the state machine had to persist when it answered.
type survivorAnswer struct {
	coordinator.Action
	tell func()
}

// survivorQuestion asks the state machine between two steps.
type survivorQuestion struct {
	coordinator.Event
	gids []mtm.GID
	tell func(coordinator.Survivor)
}

func (n *node) answer(q survivorQuestion) coordinator.Action {
	s := n.brain.Survivor(q.gids)
	inJournal := slices.DeleteFunc(slices.Clone(q.gids), func(gid mtm.GID) bool { return s.Evidence[gid].Outcome != "" || !n.brain.InJournal(gid) })
	return survivorAnswer{tell: func() {
		for _, gid := range inJournal {
			s.Evidence[gid] = coordinator.Evidence{Outcome: coordinator.OutcomeAborted}
			if n.journalCommits(gid) {
				s.Evidence[gid] = coordinator.Evidence{Outcome: coordinator.OutcomeCommitted}
			}
		}
		q.tell(s)
	}}
}

// ask has each kept node take ev, if any, and report. A node that is down or crashes never answers.
func (f *forcer) ask(ev coordinator.Event, gids []mtm.GID, then func([]coordinator.Survivor)) {
	attempt, w := f.attempt, f.w
	var kept []coordinator.Survivor
	for _, id := range f.keep.IDs() {
		n := w.node(id)
		w.after(w.between(100, w.delay), func() {
			if !n.alive {
				return
			}
			if ev != nil {
				n.push(ev)
			}
			n.push(survivorQuestion{gids: gids, tell: func(s coordinator.Survivor) {
				if kept = append(kept, s); len(kept) == f.keep.Len() && f.attempt == attempt {
					then(kept)
				}
			}})
		})
	}
}

func (f *forcer) survey(then func([]coordinator.Survivor)) {
	f.ask(nil, nil, func(kept []coordinator.Survivor) { f.ask(nil, coordinator.HeldBy(kept), then) })
}

func (f *forcer) begin(kept []coordinator.Survivor) {
	plan, err := coordinator.PlanForce(kept)
	f.w.tracef("OPERATOR plans %+v: %v", plan, err)
	switch {
	case err != nil && strings.Contains(err.Error(), "keep only one"):
		f.giveUp(f.keep.Without(pick(f.w.rng, f.keep.IDs()...)))
	case err != nil && strings.Contains(err.Error(), "referee's grant"):
		f.attempt++
		f.over = true
		return
	case err != nil:
	case plan.Done && !slices.ContainsFunc(kept, func(s coordinator.Survivor) bool { return !s.Serves }):
		f.attempt++
		f.afterwards()
		return
	case !plan.Done && !slices.ContainsFunc(kept, func(s coordinator.Survivor) bool { return s.Forcing }):
		f.ask(coordinator.Seal{Gen: plan.Gen}, nil, func(kept []coordinator.Survivor) { f.sealed(plan.Gen, kept) })
		return
	}
	f.again()
}

func (f *forcer) sealed(gen mtm.Generation, kept []coordinator.Survivor) {
	w := f.w
	if slices.ContainsFunc(kept, func(s coordinator.Survivor) bool { return s.State.Vote != gen }) {
		f.again()
		return
	}
	f.ask(nil, coordinator.HeldBy(kept), func(kept []coordinator.Survivor) {
		plan, err := coordinator.PlanForce(f.planted(kept))
		if err != nil || plan.Done {
			f.again()
			return
		}
		plan.Gen = gen
		if w.plant == plantAnySource {
			plan.Source = pick(w.rng, f.keep.IDs()...)
		}
		w.tracef("OPERATOR forces %+v", plan)
		w.check.planned(plan)
		f.plan = plan
		source, delay := w.node(plan.Source), w.between(100, w.delay)
		if w.chance(0.3) {
			delay = w.between(100*ms, 800*ms)
			f.haunt(delay)
		}
		source.post(delay, source.life, plan.Force())
		if w.chance(0.3) { // the other kept nodes have just heard of the generation
			w.after(delay+w.between(1*ms, 200*ms), func() { f.isolate(source) })
		}
		f.attempt++
		w.after(delay, f.again)
	})
}

func (f *forcer) planted(kept []coordinator.Survivor) []coordinator.Survivor {
	for _, s := range kept {
		for gid := range s.Evidence {
			if f.w.plant == plantOneWitness && !slices.ContainsFunc(s.Held, func(h coordinator.HeldTxn) bool { return h.GID == gid }) {
				delete(s.Evidence, gid)
			}
		}
	}
	return kept
}

func (f *forcer) isolate(n *node) {
	for _, id := range f.keep.Without(n.id).IDs() {
		f.w.cutFor(n.id, id, true, 1500*ms)
	}
}

// haunt lets the lost nodes run for d. All kept nodes are sealed.
func (f *forcer) haunt(d uint64) {
	for _, n := range f.lost {
		if n.absent {
			n.absent = false
			n.comeBack()
			f.w.after(d, n.leaveForEver)
		}
	}
}

// afterwards lets the lost nodes return, once those of haunt are gone: out of reach of the kept nodes at first, or not. Or it adds a
// new node under the ID of one.
func (f *forcer) afterwards() {
	w := f.w
	w.tracef("OPERATOR has forced a quorum")
	f.forced = true
	w.after(1*second, func() {
		if w.chance(0.4) {
			f.replace(f.lost[0])
		}
		apart := pick[uint64](w.rng, 0, 1*second)
		if w.hasReferee {
			apart *= 8 // beyond the faults of the referee
		}
		for _, n := range f.lost {
			n.absent = false
			n.comeBack()
			for _, id := range w.all.IDs() {
				if apart > 0 {
					w.cutFor(n.id, id, true, apart)
				}
			}
		}
		w.after(apart*9/10, func() {
			f.checkReferee(apart > 0)
			f.over = true
		})
	})
}

func (f *forcer) replace(old *node) {
	w := f.w
	f.lost = f.lost[1:]
	n := newNode(w, old.id)
	n.absent, n.life = true, old.life
	w.nodes[n.id-1] = n
	delete(w.check.last, n.id)
	delete(w.check.votes, n.id)
	w.operator = &operator{w: w, steps: []mtm.NodeID{n.id}, fresh: mtm.Nodes(n.id)}
	w.operator.later()
}
