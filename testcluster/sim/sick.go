package main

import (
	"mtm/coordinator"
	"mtm/internal/mtm"
)

// This file has the slow faults of mode steady. Each lasts until the calm.

// sickness is what a node suffers from.
type sickness string

const (
	sickDies     sickness = "dies"     // again and again
	sickFreezes  sickness = "freezes"  // likewise
	sickFlaps    sickness = "flaps"    // all its links go and come
	sickLossy    sickness = "lossy"    // its links lose packets, which TCP sends again
	sickStutters sickness = "stutters" // its mtmd pauses, too briefly to be missed
	sickPostgres sickness = "postgres" // runs for a moment now and then
	sickJournal  sickness = "journal"  // syncs are slow
	sickCommits  sickness = "commits"  // COMMIT PREPARED hangs
	sickApplies  sickness = "applies"  // its workers are slow, and its probe is not
	sickRefuses  sickness = "refuses"  // it has no connection left
	sickBroken   sickness = "broken"   // it cannot change some rows, for a cause that no list names
	sickBehind   sickness = "behind"   // its workers are slow, and so is its recovery
	sickHangs    sickness = "hangs"    // it never ends the apply of one client's rows; only in a trial
	sickComputes sickness = "computes" // likewise, because a user's function does not return there
	sickFailing  sickness = "failing"  // its probes fail at once; only in a trial
	sickLogins   sickness = "logins"   // its PostgreSQL takes no login, and its open sessions work; only in a trial
	sickFrozen   sickness = "frozen"   // a worker does not run; only in a trial
)

// fallSick gives n a sickness. Of two nodes, neither can tell who is to blame for late answers.
func (n *node) fallSick() {
	w := n.w
	all := []sickness{sickDies, sickFreezes, sickFlaps, sickStutters, sickPostgres, sickJournal, sickCommits, sickRefuses}
	if w.plan.nodes > 2 && w.steady.far == 0 {
		all = append(all, sickLossy, sickApplies, sickBroken, sickBroken, sickBehind)
	}
	n.sickness, n.stall = pick(w.rng, all...), w.between(200*ms, 2*second)
	if t := w.steady.trial; t.sickness != "" {
		n.sickness, n.stall = t.sickness, t.stall
	}
	if n.sickness == sickFlaps { // a link that is back before any lease has run out stays below the threshold, like a lossy one
		n.stall += 4 * w.steady.oneWay
	}
	if n.sickness == sickBroken {
		n.breakage = w.drawBreakage()
	}
	w.tracef("n%d SICK: %s, %d ms", n.id, n.sickness, n.stall/ms)
	n.fit()
}

// fit is one attack of a sickness that comes and goes.
func (n *node) fit() {
	w, pause := n.w, n.stall+n.w.between(500*ms, 2*second)
	switch {
	case w.calm:
		return
	case n.sickness == sickDies:
		w.referee.cut[n.id] = true // it asks for no grant before its links are up
		n.pg.crash()
		n.crash()
	case n.sickness == sickFreezes:
		w.referee.cut[n.id] = true
		n.freeze(n.stall)
	case n.sickness == sickStutters:
		n.frozen, pause = w.now+n.stall/8+150*ms, n.stall/8+180*ms
	case n.sickness == sickFlaps:
		w.referee.cut[n.id] = true
		for _, id := range w.all.Without(n.id).IDs() {
			w.cutFor(n.id, id, true, n.stall)
		}
	default:
		return
	}
	w.after(pause, n.fit)
}

// lag is how much longer something takes that s slows down.
func (n *node) lag(s sickness) uint64 {
	switch w := n.w; {
	case w.calm || n.sickness == "":
	case n.sickness == sickPostgres && s != sickJournal && s != sickLossy:
		if phase := w.now % (n.stall + 30*ms); phase < n.stall {
			return n.stall - phase
		}
	case n.sickness == sickBehind && s == sickApplies:
		return n.stall
	case n.sickness != s:
	case s == sickCommits, s == sickHangs, s == sickComputes:
		return w.faultsUntil - w.now
	case s == sickLossy:
		if w.chance(float64(n.stall) / (10 * second)) { // 2 to 20 %
			return 200 * ms
		}
	default:
		return n.stall
	}
	return 0
}

// detour is how much longer a message takes.
func (w *world) detour(m mtm.Message) (d uint64) {
	if far := w.steady.far; (far.Has(m.From) || far.Has(m.To)) && w.now >= w.steady.warm/8 { // all get into the first generation
		d = w.steady.oneWay
	}
	if clean := w.steady.trial.cleanLink; clean.Has(m.From) || clean.Has(m.To) {
		return d
	}
	return d + w.node(m.From).lag(sickLossy) + w.node(m.To).lag(sickLossy)
}

// probe carries out coordinator.Probe.
func (n *node) probe() {
	n.push(coordinator.Probing{})
	if n.sickness == sickLogins {
		n.push(coordinator.LoginsTested{Failing: !n.w.calm})
	}
	every := n.w.steady.trial.loadedEvery
	found := coordinator.Probed{Loaded: every > 0 && n.w.now%every < 400*ms, Frozen: n.sickness == sickFrozen && !n.w.calm,
		Failed: n.sickness == sickFailing && !n.w.calm, UserCode: n.sickness == sickComputes && !n.w.calm}
	n.post(n.w.between(50, 3*ms)+n.lag(sickPostgres), n.life, found)
}
