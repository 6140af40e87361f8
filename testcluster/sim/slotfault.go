package main

import (
	"maps"
	"slices"

	"mtm/coordinator"
	"mtm/internal/mtm"
)

// This file is about losses of capture: the slot is dropped, or the publication of a database is changed, at any moment.
//
// The driver does the least that coordinator.SlotLost asks of it. It may report a loss only once, and as late as just before a delivery, and it
// goes on to deliver transactions with rows left out.

// plantForgetsLoss ignores a loss that is reported during a renewal.
const plantForgetsLoss = "second-loss-forgotten"

// plantAuditWaits lets a transaction wait for capture during a renewal, which waits for that transaction.
const plantAuditWaits = "renewal-waits-for-audit"

// publication is the state of mtm's publication in one database.
type publication struct {
	harmed  bool // it leaves out rows
	spoiled bool // it was changed since the slot began, so that decoding may leave out rows
	again   bool // … since the slot began that is being made
	untold  bool // a change is not reported yet
}

// slotEvery is about how often a loss happens; 0: never in this run.
func (w *world) slotEvery() uint64 {
	if w.plant == "" && w.seed%4 == 1 || w.plant == plantForgetsLoss || w.plant == plantAuditWaits {
		return 400 * ms
	}
	return 0
}

func (w *world) slotFault() { w.nodes[w.rng.IntN(len(w.nodes))].loseCapture() }

// loseCapture causes a loss, and often another during the renewal or just after it.
func (n *node) loseCapture() {
	w, s := n.w, &n.pg.slot
	if w.calm {
		return
	}
	if w.chance(0.3) {
		w.tracef("n%d LOSES its slot", n.id)
		s.lost, s.untold = true, true
		s.reconnect()
	} else {
		database := w.rng.IntN(w.databases())
		harmed := !s.publications[database].harmed || w.chance(0.5) // else somebody undoes the harm
		w.tracef("n%d has the PUBLICATION of database %d changed, harmed %v", n.id, database, harmed)
		s.publications[database] = publication{harmed: harmed, spoiled: true, again: true, untold: true}
	}
	s.watch()
	if w.chance(0.5) {
		w.after(w.between(50, 60*ms), n.loseCapture)
	}
}

// watch notices the losses after a while, and sometimes repeats its report.
func (s *slot) watch() {
	w, n, life := s.pg.w, s.pg.n, s.pg.n.life
	w.after(w.between(50, pick[uint64](w.rng, 5*ms, 30*ms, 300*ms)), func() {
		if !n.alive || n.life != life || !s.broken() {
			return
		}
		for i := range s.publications {
			s.report(&s.publications[i].untold)
		}
		s.report(&s.untold)
		if w.chance(0.2) {
			s.untold = true
			s.watch()
		}
	})
}

func (s *slot) report(untold *bool) {
	if *untold {
		*untold = false
		s.pg.n.push(coordinator.SlotLost{})
	}
}

// restarted: a new process knows of a missing slot from the start, and has yet to notice the publications.
func (s *slot) restarted() {
	s.untold, s.renewing = false, false
	for i := range s.publications {
		s.publications[i].untold = s.publications[i].spoiled
	}
	if s.broken() {
		s.watch()
	}
}

func (s *slot) broken() bool {
	return s.lost || slices.ContainsFunc(s.publications[:], func(p publication) bool { return p.spoiled })
}

func (s *slot) publicationOf(key int) *publication {
	return &s.publications[s.pg.w.writtenIn([]image{{key: key}})]
}

// omits decides whether decoding will leave out a change of that row which is made now.
func (s *slot) omits(key int) bool {
	p := s.publicationOf(key)
	return p.harmed || p.spoiled && s.pg.w.chance(0.5)
}

func isOmitted(im image) bool { return im.omitted }

// decode returns what capture delivers of a transaction's rows. It first reports a loss that has touched them.
func (s *slot) decode(rec *record) []image {
	w := s.pg.w
	if w.users.orders[rec.gid].uncaptured {
		return rec.images
	}
	all := rec.images
	if u := w.users.byGID[rec.gid]; u != nil {
		all = slices.Concat(u.images, all)
	}
	if !slices.ContainsFunc(all, isOmitted) {
		return rec.images
	}
	rec.incomplete = true
	for _, im := range all {
		s.report(&s.publicationOf(im.key).untold)
	}
	return slices.DeleteFunc(slices.Clone(rec.images), isOmitted)
}

// whole asserts that a transaction which was captured incompletely is neither committed anywhere nor acknowledged.
func (c *checker) whole(r *record, what string) {
	if r != nil && r.incomplete {
		c.w.fail("S10 %s is %s, and was captured incompletely", r.gid, what)
	}
}

// audit has capture check the client's open transaction, and then calls next. A broken slot checks nothing. Only a renewal ends the wait: it has no
// timeout, and no abort reaches it.
func (c *client) audit(next func()) {
	w, n, x, turn := c.w, c.n, c.x, c.turn
	x.audited = true
	w.after(w.between(50, 5*ms), func() {
		switch s := &n.pg.slot; {
		case c.turn != turn || x.state != xactActive:
		case s.renewing && w.plant != plantAuditWaits:
			n.pg.kill(x, mtm.Conflict("The slot is being recreated."))
		case s.broken():
			c.audit(next)
		default:
			x.audited = false
			next()
		}
	})
}

// replaceLostSlot repairs the publications that were reported, and begins a new slot.
func (n *node) replaceLostSlot() {
	pg := n.pg
	for i := range pg.slot.publications {
		p := &pg.slot.publications[i]
		p.harmed = p.harmed && p.untold
		p.again = p.harmed
	}
	n.awaitSlot(slices.Collect(maps.Values(pg.prepared)))
}

// awaitSlot makes the slot when the transactions have ended that PostgreSQL waits for: older, and those of this node's sessions. It may give up.
func (n *node) awaitSlot(older []*xact) {
	w, pg, s, life := n.w, n.pg, &n.pg.slot, n.life
	w.after(w.between(50, 20*ms), func() {
		if !n.alive || n.life != life {
			return
		}
		waits := !pg.up || n.gate.preparing > 0 || len(pg.user) > 0 ||
			slices.ContainsFunc(older, func(x *xact) bool { return x.state != xactDead }) ||
			slices.ContainsFunc(s.entries[s.acked:], func(gid mtm.GID) bool { return pg.prepared[gid] != nil })
		for _, x := range slices.Clone(pg.live) {
			if !x.audited && !slices.ContainsFunc(x.images, isOmitted) {
				continue
			}
			if waits = true; x.state == xactActive && !x.audited && w.chance(0.5) {
				pg.kill(x, mtm.NotOnline(mtm.StatusRecovery, "Its slot is being recreated."))
			}
		}
		switch {
		case !waits:
			w.tracef("n%d has a new slot", n.id)
			s.pass()
			for i := range s.publications {
				p := &s.publications[i]
				p.spoiled, p.untold = p.again, p.untold && p.again
			}
			n.recaptured(coordinator.Recaptured{Prepared: n.ownPrepared()})
		case w.chance(0.05):
			n.recaptured(coordinator.Recaptured{Prepared: n.ownPrepared(), Failed: true})
		default:
			n.awaitSlot(older)
		}
	})
}

func (n *node) ownPrepared() []mtm.GID {
	return slices.DeleteFunc(n.pg.preparedGIDs(), func(gid mtm.GID) bool { return gid.Origin != n.id })
}

// recaptured ends a renewal. A report of a later loss may overtake its answer.
func (n *node) recaptured(ev coordinator.Recaptured) {
	n.pg.slot.renewing = false
	n.post(n.w.between(20, 5*ms), n.life, ev)
}
