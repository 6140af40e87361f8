package main

import (
	"slices"

	"mtm/coordinator"
)

// This file is about pledges: what the gateway does for them, and that no read is stale.

// Faults that can be planted in them.
const (
	plantReaderPasses     = "reader-passes"     // a reader does not wait for its node's pledges
	plantPledgeForgotten  = "pledge-forgotten"  // a restart assumes none
	plantPledgeKept       = "pledge-kept"       // the origin counts one of which it has freed the member
	plantPledgeUnaccepted = "pledge-unaccepted" // … or one without an acceptance; it needs a forced quorum
)

var pledgePlants = []string{plantReaderPasses, plantPledgeForgotten, plantPledgeKept}

func pledgePlant(name string) coordinator.PledgePlant {
	return coordinator.PledgePlant{Forgotten: name == plantPledgeForgotten, KeptCount: name == plantPledgeKept, Unaccepted: name == plantPledgeUnaccepted}
}

// withReaders completes an Applied as the event loop does. One run in five has no pledges, as if all nodes had readers.
func (n *node) withReaders(ev coordinator.Event) coordinator.Event {
	a, ok := ev.(coordinator.Applied)
	if !ok || n.w.seed%5 == 4 {
		return ev
	}
	a.NoReaders = !slices.ContainsFunc(n.sessions, func(c *client) bool { return c.x != nil && c.x.state == xactActive })
	a.NoReaders = a.NoReaders && (n.w.mode != modeSteady || n.w.now > n.readAt+second) // where rates count, as seldom as in mtmd
	return a
}

// letsIn reports whether a client may begin on a node that serves. If not, it comes again.
func (n *node) letsIn() bool {
	if n.readAt = n.w.now; n.brain.Pledged() && n.w.plant != plantReaderPasses {
		n.push(coordinator.ReaderWaits{})
		return false
	}
	n.readAll()
	return true
}

// watchPledges reads at the first moment at which a client could, after a pledge or a start.
func (n *node) watchPledges() {
	switch {
	case n.brain.Pledged():
		n.unread = true
	case n.unread && n.brain.LeaseEnd() > n.clock() && n.readable():
		n.unread = false
		n.readAll()
	}
}

func (n *node) readAll() {
	for k := range n.w.keys {
		n.w.check.read(n, k)
	}
}
