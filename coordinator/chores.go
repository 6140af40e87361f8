package coordinator

import "mtm/internal/mtm"

// A chore is background work that costs a journal sync: a probe, or a Forget, which records that finished transactions may be discarded. An extra
// sync would delay a commit's. So while one-trip commits keep arriving, chores wait until this node journals its vote on one, and one sync serves
// both. The probe's write in PostgreSQL then runs while that commit waits for other nodes anyway.

// choresWait is for how many milliseconds after a commit's journal sync chores wait to share the sync of the next commit. It is longer than the
// usual pause of a client, and a small part of paceWindow.
const choresWait = 1000

// chores defers probes and Forget messages until they can share a commit's journal sync.
type chores struct {
	// syncs is true if handling the current event has journaled a vote on a commit, so that chores can share that sync.
	syncs bool
	until uint64 // until is the time up to which chores wait for a commit's sync.
	// forgets are the peers' Forget messages that wait for a commit's sync. The delay is brief (choresWait) and harmless.
	forgets []mtm.Message

	// stalledEnd is the time up to which chores do not wait, because this node has stalled (noteDelay).
	stalledEnd uint64
}

// noteDelay takes millis, the duration of some work on this node. If that counts as slow (Config.SlowAfter), chores stop waiting for one paceWindow.
// On a node that stalls intermittently, probes that wait for commits would run only between the stalls, and miss them.
func (n *Node) noteDelay(millis uint64) {
	if millis >= n.cfg.SlowAfter {
		n.chores.until, n.chores.stalledEnd = 0, n.now+n.paceWindow()
	}
}

// doChores runs the chores that are due, unless they should wait for a commit's sync. It starts a probe, and handles and sends Forget messages. It is
// called after each tick, and after each event that journals a vote on a commit.
func (n *Node) doChores() {
	c := &n.chores
	if !c.syncs && n.now < c.until {
		return
	}
	if c.syncs && n.now >= c.stalledEnd {
		c.until = n.now + choresWait
	}
	c.syncs = false
	for _, m := range c.forgets {
		if f, ok := m.Body.(mtm.Forget); ok && n.listensTo(m.From) && !n.receiveAcrossEpochs(m) {
			n.onForget(m.From, f)
		}
	}
	c.forgets = nil
	n.startProbe()
	if n.now >= n.forgetAt {
		n.forgetAt = n.now + n.cfg.ForgetEvery
		n.tellForget()
	}
}
