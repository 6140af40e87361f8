package coordinator

import "mtm"

// Latency probes and Forget messages (which let nodes discard finished transactions) each cost a journal sync, which would delay the sync of a
// commit. While one-round-trip commits keep arriving, this background work ("chores") therefore shares the sync of a commit's vote. A probe then
// writes to PostgreSQL while that commit waits for other nodes.

// choresWait is how many milliseconds after a commit's journal sync background work, such as a latency probe, is deferred. The work can then share
// the sync of the next commit, instead of delaying that commit with a sync of its own.
const choresWait = 200

// chores defers background work that needs a journal sync until it can share the sync of a commit. The work is latency probes, and the Forget
// messages that let nodes discard finished transactions.
type chores struct {
	// syncs is true if handling the current event has journaled a vote on a commit, so that background work can share that journal sync.
	syncs bool
	until uint64 // until is the time up to which background work, such as a latency probe, waits to share the journal sync of a commit.
	// forgets are received Forget messages, which let this node discard finished transactions. They wait here to share a commit's journal sync; to
	// the protocol they merely arrive late.
	forgets []mtm.Message

	// stalledEnd is the time up to which latency probes and other background work do not wait to share a commit's journal sync. It is set after this
	// node has stalled, so that the probes measure further stalls.
	stalledEnd uint64
}

// noteDelay takes millis, the duration of some work on this node. If that counts as slow (Config.SlowAfter), latency probes stop waiting for a
// commit's journal sync, for one measurement window. Probes that were tied to commits would run only between the stalls of a node that stalls
// intermittently, and miss them.
func (n *Node) noteDelay(millis uint64) {
	if millis >= n.cfg.SlowAfter {
		n.chores.until, n.chores.stalledEnd = 0, n.now+n.paceWindow()
	}
}

// doChores runs the background work that is due, unless it should wait to share a commit's journal sync. It starts a latency probe, and
// handles and sends the Forget messages that let nodes discard finished transactions. It is called after each tick, and after each event
// that journals a vote on a commit.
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
	if n.m != nil {
		n.startProbe()
	}
	if n.now >= n.forgetAt {
		n.forgetAt = n.now + n.cfg.ForgetEvery
		n.tellForget()
	}
}
