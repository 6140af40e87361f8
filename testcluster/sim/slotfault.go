package main

import (
	"mtm"
	"mtm/coordinator"
)

// This file is about a slot that is lost while its node runs.

// slotEvery is about how often that happens; 0: never in this run.
func (w *world) slotEvery() uint64 {
	if !w.elections || w.seed%8 != 5 {
		return 0
	}
	return 400 * ms
}

func (w *world) slotFault() {
	n := w.nodes[w.rng.IntN(len(w.nodes))]
	if s := &n.pg.slot; !s.lost && !n.noSlot {
		w.tracef("n%d LOSES its slot", n.id)
		s.lost = true
		s.reconnect()
		n.reportLostSlot()
	}
}

// reportLostSlot is capture, which says so again and again.
func (n *node) reportLostSlot() {
	n.w.after(n.w.between(50, 30*ms), func() {
		if !n.pg.slot.lost {
			return
		}
		if n.alive {
			n.push(coordinator.SlotLost{})
		}
		n.reportLostSlot()
	})
}

// replaceLostSlot is one attempt at a new slot. PostgreSQL makes it when what is prepared has ended, so what the old one has not
// delivered is refused first.
func (n *node) replaceLostSlot() {
	s := &n.pg.slot
	waits := !n.pg.up || n.gate.opened && !n.gate.ordersOnly || n.gate.preparing > 0 || len(n.pg.user) > 0
	for _, gid := range s.entries[s.acked:] {
		if n.pg.up && n.pg.prepared[gid] != nil {
			if waits = true; n.w.users.orders[gid].uncaptured {
				continue
			}
			n.push(coordinator.Cancelled{GID: gid, Err: mtm.Conflict("The slot is lost.")})
			s.handOver(coordinator.Captured{GID: gid, LSN: mtm.LSN(s.acked), Payload: mtm.Payload{Flags: mtm.PayloadEmpty}})
		}
	}
	if waits {
		n.recapture()
		return
	}
	s.pass()
	n.noSlot = false
	n.post(n.w.between(20, 5*ms), n.life, coordinator.Recaptured{})
}
