package coordinator

import "mtm"

// Latency probes and Forget messages each cost a journal sync, which would delay the sync of a commit. While one-round-trip commits keep
// arriving, this background work ("chores") therefore shares the sync of an offer or a vote. A probe then writes to PostgreSQL while that commit
// waits for other nodes.

// choresWait is how many milliseconds after the journal sync of an offer or a vote background work waits to share the next such sync.
const choresWait = 200

// chores defers latency probes and Forget messages until they can share the journal sync of a commit.
type chores struct {
	syncs   bool          // syncs is true if the current step has journaled an offer or a vote.
	until   uint64        // until is the time up to which probes and Forget messages are deferred.
	forgets []mtm.Message // forgets are the received Forget messages that are deferred. To the protocol they merely arrive late.

	stalledEnd uint64 // stalledEnd is the time up to which nothing is deferred, because this node has recently stalled.
}

// noteDelay stops deferring probes for one measurement window if a step on this node has taken millis, and that reaches Config.SlowAfter. Probes
// that were tied to commits would run only between the stalls of a node that stalls intermittently, and miss them.
func (n *Node) noteDelay(millis uint64) {
	if millis >= n.cfg.SlowAfter {
		n.chores.until, n.chores.stalledEnd = 0, n.now+n.paceWindow()
	}
}

// doChores handles the deferred Forget messages, starts a probe and sends this node's Forget, as far as each is due. It is called after each
// tick, and after each step that journals an offer or a vote.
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
