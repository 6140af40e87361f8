package main

import (
	"fmt"
	"io"
	"math/rand/v2"
	"slices"

	"mtm/internal/mtm"
)

// world is one run.
type world struct {
	plan
	seed     uint64
	rng      *rand.Rand
	curious  *rand.Rand // of clients who ask for outcomes, see askOutcome
	now      uint64     // microseconds
	queue    queue
	nodes    []*node // node i+1 at i
	clients  []*client
	all      mtm.NodeSet // configured, when all that operators asked for is done
	initial  mtm.NodeSet // configured at first
	operator *operator   // changes them; nil: nobody does
	forcer   *forcer     // forces a quorum; nil: no majority is lost for good
	net      network
	referee  referee
	traps    []*trap
	check    checker
	users    users
	steady   steady
	locks    lockWorkload
	turns    turnWorkload
	payloads [][]image // what Payload.Data and Payload.Spill stand for
	calm     bool      // the second phase: no more faults
	done     bool
	failure  error
	out      io.Writer // the trace, or nil
	events   uint64
	stepIns  uint64 // how often a node came back after stepping out
}

// options of a run, from flags.
type options struct {
	nodes   int
	plant   string
	mode    string
	referee bool
	members bool
	force   bool
	trial   trial
	trace   io.Writer
}

// run plays one seed and returns the violation it found, if any, and how many events it took.
func run(seed uint64, o options) (uint64, error) {
	w := newWorld(seed, o)
	w.play()
	return w.events, w.failure
}

func newWorld(seed uint64, o options) *world {
	rng := rand.New(rand.NewPCG(seed, 0x6d746d))
	if o.force = o.force || slices.Contains(forcePlants, o.plant); o.force && o.nodes == 0 && !o.referee {
		o.nodes, o.referee = forceNodes(seed, o.plant)
	}
	o.referee = o.referee || slices.Contains(refereePlants, o.plant)
	if o.referee {
		o.nodes = 2
	}
	o.members = o.members || slices.Contains(memberPlants, o.plant)
	if o.members {
		o.nodes = firstNodes
	}
	if o.plant == plantQuietEarly {
		o.mode = modeRolling
	}
	if o.plant == plantOneTripMany {
		o.nodes = 5
	}
	if o.plant == plantNoPromise {
		o.mode = modeAmnesia
	}
	o = steadyOptions(seed, o)
	w := &world{seed: seed, rng: rng, curious: rand.New(rand.NewPCG(seed, 1)), plan: newPlan(rng, nodesFor(seed, o.nodes), o.plant, o.mode), out: o.trace}
	w.setAbsences(rng)
	if o.referee {
		w.setReferee(rng)
	}
	if o.members {
		w.setMembers()
	}
	w.setLulls()
	if o.force {
		w.setForce()
	}
	w.setShortcuts()
	w.steady.trial = o.trial
	w.setSteady()
	w.users = newUsers()
	if !o.members && !o.force && w.mode != modeSteady && (seed%3 == 0 || slices.Contains(userPlants, o.plant)) {
		w.user = 0.25
	}
	w.locks.w = w
	if (o.plant == "" && seed%5 < 2 || o.plant == plantNoDonor) && w.mode != modeSteady || slices.Contains(lockPlants, o.plant) {
		w.locks.chance = 0.6
		if w.shortcuts.crowd {
			w.locks.chance = 0.15 // its clients would wait for each other
		}
	}
	w.turns.init(w)
	if w.turns.on = o.plant == "" && seed%5 == 2 && w.mode != modeSteady || slices.Contains(turnPlants, o.plant); w.turns.on && seed%3 == 1 {
		w.locks.chance = 0.15
	}
	w.check = newChecker(w)
	for i := 1; i <= w.plan.nodes; i++ {
		w.all = w.all.With(mtm.NodeID(i))
	}
	w.initial = w.all
	for _, id := range w.all.IDs() {
		w.nodes = append(w.nodes, newNode(w, id))
	}
	w.net.init(w)
	w.referee.w = w
	return w
}

// play runs until all is at rest, or an assertion fails.
func (w *world) play() {
	w.tracef("plan %+v", w.plan)
	w.tracef("FAR %v by %d ms", w.steady.far, w.steady.oneWay/ms)
	w.setTraps()
	w.setStorms()
	if w.hasReferee {
		w.referee.start()
	}
	for _, n := range w.nodes {
		n.start()
	}
	if w.operator != nil {
		w.operator.start()
	}
	if w.forcer != nil {
		w.forcer.start()
	}
	for i := 0; i < w.plan.clients; i++ {
		newClient(w, i)
	}
	if w.user > 0 {
		w.after(50*ms, w.ender)
		w.after(60*ms, w.ender)
	}
	w.scheduleFaults()
	w.at(w.faultsUntil, w.beginCalm)
	for w.failure == nil && !w.done {
		t, ok := w.queue.pop()
		if !ok {
			w.fail("S8 nothing more happens, and the run is not at rest")
			break
		}
		w.events++
		w.now = t.at
		t.do()
	}
}

func (w *world) at(when uint64, do func()) { w.queue.push(max(when, w.now), do) }

func (w *world) after(d uint64, do func()) { w.queue.push(w.now+d, do) }

// between draws a duration.
func (w *world) between(lo, hi uint64) uint64 {
	if hi <= lo {
		return lo
	}
	return lo + w.rng.Uint64N(hi-lo)
}

func (w *world) chance(p float64) bool { return p > 0 && w.rng.Float64() < p }

func (w *world) node(id mtm.NodeID) *node { return w.nodes[id-1] }

func (w *world) fail(format string, args ...any) {
	if w.failure == nil {
		w.failure = fmt.Errorf("at %d.%03d ms: %s", w.now/ms, w.now%ms, fmt.Sprintf(format, args...))
		w.tracef("VIOLATION %v", w.failure)
	}
}

func (w *world) tracef(format string, args ...any) {
	if w.out != nil {
		fmt.Fprintf(w.out, "%6d.%03d  %s\n", w.now/ms, w.now%ms, fmt.Sprintf(format, args...))
	}
}

// beginCalm ends the faults: links heal, everything starts again, and soon all must be at rest. In some runs one node
// stays away for a while, and the others must end what is in doubt without it.
func (w *world) beginCalm() {
	w.tracef("CALM")
	w.calm = true
	if w.mode == modeSteady {
		w.endSickness()
	}
	w.traps = nil
	w.net.healAll()
	if w.mode != modeSteady { // there a node that is still sick must not get the grant
		w.calmReferee()
	}
	var away *node
	if w.chance(w.awayChance) {
		away = w.nodes[w.rng.IntN(len(w.nodes))]
		away.crash()
		w.tracef("n%d stays away", away.id)
	}
	for _, n := range w.nodes {
		if n != away {
			n.comeBack()
		}
	}
	if away == nil {
		w.waitFor(120*second, w.unrest, w.end)
		return
	}
	why := func() string { return w.unrestWithout(away) }
	if w.hasReferee {
		why = func() string { return w.unrestAlone(away) }
	}
	w.waitFor(60*second, why, func() {
		w.tracef("n%d comes back", away.id)
		away.comeBack()
		w.waitFor(120*second, w.unrest, w.end)
	})
}

func (n *node) comeBack() {
	if !n.pg.up {
		n.w.after(n.w.between(1*ms, 50*ms), n.pg.start)
	}
	if !n.alive {
		n.w.after(n.w.between(1*ms, 100*ms), n.start)
	}
}

// waitFor looks again and again until why says nothing any more. The limit counts from the last transaction that a
// client began: over far links the clients' work alone can take longer, and there is only so much of it.
func (w *world) waitFor(limit uint64, why func() string, then func()) {
	deadline, work := w.now+limit, w.workLeft()
	var look func()
	look = func() {
		if left := w.workLeft(); left < work {
			deadline, work = w.now+limit, left
		}
		switch text := why(); {
		case text == "":
			then()
		case w.now > deadline:
			w.fail("S8 not at rest: %s", text)
		default:
			w.after(50*ms, look)
		}
	}
	w.after(200*ms, look)
}

func (w *world) end() {
	w.check.final()
	w.locks.final()
	if w.forcer != nil {
		w.forcer.final()
	}
	w.done = true
}
