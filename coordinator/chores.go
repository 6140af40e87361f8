package coordinator

import "mtm"

// Probes and Forget each take a sync, behind which a commit would wait for its own. So while commits come in one round trip, these chores
// share the sync of an offer or a vote. A probe then writes to PostgreSQL while that commit waits for other nodes.

// choresWait is for how many milliseconds after such a sync the chores wait for the next.
const choresWait = 200

// chores is what waits so.
type chores struct {
	syncs   bool          // this step has journaled an offer or a vote
	until   uint64        // they wait
	forgets []mtm.Message // to the protocol, they are only late

	stalledEnd uint64 // until when they do not wait
}

// noteDelay takes how long this node has been at one step. After a stall, probes keep their own time: in step with the commits, they
// would come just when a node that stutters runs.
func (n *Node) noteDelay(millis uint64) {
	if millis >= n.cfg.SlowAfter {
		n.chores.until, n.chores.stalledEnd = 0, n.now+n.paceWindow()
	}
}

// doChores does those that are due. It follows each tick, and each step that syncs.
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
