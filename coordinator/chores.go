package coordinator

import "mtm"

// Two kinds of background work ("chores") each cost an fsync of mtmd's own log, the journal: timing that fsync to detect a slow disk (a probe), and
// recording which finished transactions may be discarded (Forget). An extra fsync would delay a commit's. So while one-round-trip commits keep
// arriving, the work waits until this node journals its vote on one, and one fsync serves both. The probe's second step, a write in PostgreSQL, then
// runs while that commit waits for other nodes anyway.

// choresWait is how many milliseconds after a commit's journal sync background work, such as a latency probe, is deferred. The work can then share
// the sync of the next commit, instead of delaying that commit with a sync of its own.
const choresWait = 200

// chores defers background work that needs a journal sync until it can share the sync of a commit. The work is latency probes, and the Forget
// messages that let nodes discard finished transactions.
type chores struct {
	// syncs is true if handling the current event has journaled a vote on a commit, so that background work can share that journal sync.
	syncs bool
	until uint64 // until is the time up to which background work, such as a latency probe, waits to share the journal sync of a commit.
	// forgets are the messages by which other nodes let this one drop the outcomes of transactions that all members have finished. Handling one writes
	// a journal record, so they wait here briefly (choresWait) to share the fsync of a commit. The delay is harmless.
	forgets []mtm.Message

	// stalledEnd is the time up to which latency probes and other background work do not wait to share a commit's journal sync. It is set after this
	// node has stalled: probes that wait for commits would run only between the stalls, and miss them.
	stalledEnd uint64
}

// noteDelay takes millis, the duration of some work on this node. The test writes that measure this node's disk latency normally wait for a commit,
// to share its fsync. If millis counts as slow (Config.SlowAfter), they stop waiting for one measurement window. On a node that stalls
// intermittently they would otherwise run only between the stalls, and miss them.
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
