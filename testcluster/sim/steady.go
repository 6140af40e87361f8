package main

import (
	"slices"

	"mtm/coordinator"
	"mtm/generations"
	"mtm/internal/mtm"
)

// This file is about S11, and about long distances: which runs have them, and what must hold.

// modeSteady has a minority of sick nodes (sick.go), and clients without conflicts on the others. One run in four has it.
const modeSteady = "steady"

// Faults of coordinator.CarryPlant and generations.LeasePlant, and one of the loop.
const (
	plantSentAsPart   = "sent-as-part"
	plantUndecided    = "carried-undecided"
	plantSurvivors    = "survivors-commit"
	plantNoDonor      = "carried-by-no-donor"
	plantTellsAborted = "waiting-part-aborted"
	plantOwnGen       = "parts-of-groups-generation"
	plantMixedGens    = "parts-of-two-generations"
	plantLostAborts   = "lost-peer-aborts"
	plantAsConflict   = "refusal-as-conflict"

	plantAsAsked    = "lease-as-asked"
	plantForgotten  = "longest-lease-forgotten"
	plantShortened  = "lease-shortened"
	plantGrantEarly = "grant-before-durable"
)

var (
	leasePlants  = []string{plantAsAsked, plantForgotten, plantShortened, plantGrantEarly}
	steadyPlants = append([]string{
		plantSentAsPart, plantUndecided, plantSurvivors, plantNoDonor, plantTellsAborted, plantOwnGen, plantMixedGens, plantLostAborts, plantAsConflict,
		plantNoMajority, plantUnready,
	}, leasePlants...)
)

const (
	carryFor     = 10_000 // milliseconds, as permit_timeout
	steadyWithin = 30 * second
	rateWindow   = 20 * second
)

// steady is a run's part in S11.
type steady struct {
	stuckInCode int // transactions that have failed for sickComputes

	on      bool        // the nodes carry commits over, measure their pace, and keep unsteady ones out
	far     mtm.NodeSet // each of their messages takes oneWay longer
	oneWay  uint64
	sick    mtm.NodeSet
	warm    uint64 // from here to sickAt, the healthy rate is counted
	sickAt  uint64
	commits []uint64 // when each was acknowledged
	trial   trial
	poison  bool           // one client's transactions fail on every node but their origin
	newest  mtm.Generation // that was elected
}

// trial is a run of mode steady whose fault a test has chosen. It lasts long enough to compare rates.
type trial struct {
	sickness    sickness
	stall       uint64
	sickWrites  bool        // all clients use the sick node, for as long as it is a member
	cleanLink   mtm.NodeSet // the nodes to which it loses nothing
	loadedEvery uint64      // a probe finds much WAL so often
}

// steadyOptions completes o for a seed.
func steadyOptions(seed uint64, o options) options {
	drawn := o.mode == "" && o.plant == "" && !o.force && !o.members && seed/16%4 == 3
	if drawn || o.plant == plantLostAborts || o.plant == plantAsConflict || o.plant == plantNoMajority || o.plant == plantUnready {
		o.mode = modeSteady
	}
	return o
}

// setSteady leaves two runs in seven without it, and all with a fault planted elsewhere.
func (w *world) setSteady() {
	s, lease := &w.steady, slices.Contains(leasePlants, w.plant)
	if s.on = w.mode == modeSteady || slices.Contains(steadyPlants, w.plant) || w.plant == "" && w.seed%7 > 1; !s.on {
		return
	}
	if w.mode != modeRolling && s.trial.sickness == "" && w.chance(0.1) || lease {
		s.far, s.oneWay = pick(w.rng, mtm.Nodes(1), mtm.Nodes(2), mtm.Nodes(1, 2, 3, 4, 5)), w.between(20*ms, 150*ms)
	}
	if w.mode == modeSteady {
		w.planSickness()
	} else if s.far != 0 { // routes change
		w.faultsUntil += 2 * second
		w.repeatFault(2*second, func() { s.oneWay = pick(w.rng, 0, w.between(20*ms, 150*ms)) })
	}
}

// planSickness replaces all faults of the plan. One run in ten is long enough to compare rates.
func (w *world) planSickness() {
	s, nodes := &w.steady, w.plan.nodes
	s.warm = 400*ms + 20*s.oneWay
	s.sickAt = s.warm + 100*ms
	lasts := w.between(1*second, 3*second)
	if w.chance(0.1) || s.trial.sickness != "" || w.plant == plantUnready {
		s.sickAt, lasts = s.warm+2*second+20*s.oneWay, steadyWithin
	}
	w.shortcuts.crowd = false
	w.plan = plan{
		mode: modeSteady, plant: w.plant, hasReferee: nodes == 2, shortcuts: w.shortcuts, lull: lullMax, drift: w.drift,
		nodes: nodes, clients: 4, txns: 1 << 20, keys: 8, faultsUntil: s.sickAt + lasts,
		delay: min(w.delay, 2*ms), fsync: min(w.fsync, 2*ms), tick: 20 * ms, waitLoc: w.waitLoc,
		compact: w.compact / 10, batch: w.batch, limit: 100, reserve: w.reserve, resolve: 100, repeat: 1000,
	}
	if lasts < steadyWithin { // large work excuses a slow node
		w.spill = pick(w.rng, 0, 0.2)
	}
	for range max(1, (nodes-1)/2) {
		s.sick = s.sick.With(mtm.NodeID(1 + w.rng.IntN(nodes)))
	}
	if s.trial.sickness != "" {
		s.sick = mtm.Nodes(1)
	}
	s.poison = s.trial.sickness == "" && lasts < steadyWithin && w.seed%3 == 0
	w.at(s.sickAt, w.watchPauses)
}

func (s *steady) configure(n *node, cfg *coordinator.Config) {
	if !s.on {
		return
	}
	cfg.CarryFor, cfg.SlowAfter, cfg.Slow, cfg.Rejoin = carryFor, 50, generations.ExcludeAlways, 20
	if n.w.mode == modeSteady {
		cfg.Rejoin, cfg.RecoverAfter = 2000, 1000
	}
	is := func(plant string) bool { return n.w.plant == plant }
	cfg.Plant.Lease = generations.LeasePlant{AsAsked: is(plantAsAsked), Forgotten: is(plantForgotten), Shortened: is(plantShortened)}
	cfg.Plant.Outvote = coordinator.OutvotePlant{NoMajority: is(plantNoMajority), Unready: is(plantUnready)}
	cfg.Plant.Carry = coordinator.CarryPlant{
		SentAsPart: is(plantSentAsPart), Undecided: is(plantUndecided), Survivors: is(plantSurvivors), NoDonor: is(plantNoDonor),
		TellsAborted: is(plantTellsAborted), OwnGen: is(plantOwnGen), MixedGens: is(plantMixedGens),
		LostAborts: is(plantLostAborts), AsConflict: is(plantAsConflict),
	}
}

// sendBeats sends what mtmd's loop does not keep waiting for the journal, and gives the rest.
func (n *node) sendBeats(r coordinator.Ready) []mtm.Message {
	if n.unsaid += generationsIn(r); !n.w.steady.on {
		return r.Send
	}
	return slices.DeleteFunc(r.Send, func(m mtm.Message) bool {
		_, beat := m.Body.(mtm.Heartbeat)
		ack, acks := m.Body.(mtm.HeartbeatAck)
		if acks && n.unsaid > 0 && n.w.plant != plantGrantEarly {
			m.Body = mtm.HeartbeatAck{Sent: ack.Sent}
		}
		now := acks || beat && n.unsaid == 0
		if now {
			n.w.net.send(m)
		}
		return now
	})
}

func generationsIn(r coordinator.Ready) (count int) {
	for _, rec := range r.Persist {
		if _, ok := rec.(mtm.RecGeneration); ok {
			count++
		}
	}
	return count
}

// granted is L3: a restart must know of the lease that n grants.
func (c *checker) granted(n *node, to mtm.NodeID, a mtm.HeartbeatAck) {
	if holder := c.w.node(to); a.Sent>>lifeShift == holder.life {
		holder.leases[n.id] = max(holder.leases[n.id], a.Sent&(1<<lifeShift-1)+max(a.Lease, generations.Lease))
	}
	if a.Lease > n.longest && !n.lost {
		c.w.fail("S7 n%d grants a lease of %d ms, and would remember %d", n.id, a.Lease, n.longest)
	}
}

// lifeShift is where a heartbeat's stamp has the sender's incarnation, above its clock.
const lifeShift = 44

// staleClock is by how many milliseconds the time that a state machine knows may lag.
const staleClock = 10

// voting is V3, whether or not anybody reads under the lease.
func (c *checker) voting(n *node, vote mtm.Generation) {
	if !c.w.steady.on || vote.Num <= n.voted || c.w.forcer != nil || c.w.stepIns > 0 {
		return
	}
	n.voted = vote.Num
	for _, o := range c.w.nodes {
		if o.alive && !vote.Members.Has(o.id) && o.leases[n.id] > o.clock()+staleClock && !o.brain.Status().Out {
			c.w.fail("S7 n%d votes for %v while its lease for n%d runs", n.id, vote, o.id)
		}
	}
}

// excluded is S11 for a generation that was just elected.
func (c *checker) excluded(g mtm.Generation) {
	w := c.w
	w.watchReturn(g)
	if healthy := w.all.Minus(w.steady.sick); w.mode == modeSteady && w.now > w.steady.warm && !g.Members.Contains(healthy) {
		w.fail("S11 %v excludes a healthy node", g)
	}
}

// undisturbed is S11 for a client's error.
func (w *world) undisturbed(gid mtm.GID, err *mtm.Error) {
	if err.Code == codePoison {
		w.refusalNamed(gid)
	} else if w.steady.trial.sickness == sickComputes && err.Code == mtm.CodeSerialization {
		w.steady.stuckInCode++ // the transaction is at fault, and no node
	} else if w.mode == modeSteady && err.Code != "23503" && !w.steady.sick.Has(gid.Origin) {
		w.fail("S11 %s of a healthy node fails: %v", gid, err)
	}
}

// endSickness is S11 for the rate, and lets the clients finish.
func (w *world) endSickness() {
	s := &w.steady
	for _, c := range w.clients {
		c.left = 0
	}
	rate := func(from, to uint64) float64 {
		first, _ := slices.BinarySearch(s.commits, from)
		last, _ := slices.BinarySearch(s.commits, to)
		return float64(last-first) * second / float64(to-from)
	}
	if w.now >= s.sickAt+steadyWithin && s.stuckInCode == 0 {
		if before, now := rate(s.warm, s.sickAt), rate(w.now-rateWindow, w.now); now < before/2 || before == 0 {
			w.fail("S11 the healthy nodes commit %.1f a second, and did %.1f", now, before)
		}
	}
}
