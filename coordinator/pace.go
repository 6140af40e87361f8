package coordinator

import (
	"cmp"
	"math/bits"

	"mtm/generations"
	"mtm/internal/mtm"
)

// This file measures how slow this node is, and which peers delay its small commits. generations/slow.go uses that to exclude slow nodes.
//
// Delays are sampled by the clock, not by the commit: a node that stalls completes few commits, but takes most of the time.

// Probe asks a driver for a probe's write in PostgreSQL. The request is delivered after a journal sync, so that the journal's disk is measured too.
// The answers are Probing at once, and Probed when the write has ended.
type Probe struct{}

// Probing reports that a probe's journal sync has ended, and that its write in PostgreSQL begins.
type Probing struct{}

// Probed reports that a probe's write has ended, successfully or not. Its fields are what was observed in PostgreSQL at the time.
type Probed struct {
	Loaded  bool // Loaded is true if PostgreSQL is writing WAL at a high rate. The node may then be slower before it is excluded.
	Blocked bool // Blocked is true if another node's transaction waits for a lock here. Late votes then do not get this node excluded as slow.
	Frozen  bool // Frozen is true if the backend of an apply worker has stopped running, and keeps its locks.
	Failed  bool // Failed is true if the probe's write has failed.
	Busy    bool // Busy is true if a client's statement is running. A busy node may be slower before it is excluded.
	// UserCode is true if another node's transaction has spent time in a user's code here since the last probe. That excuses late votes as Blocked does.
	UserCode bool
}

// LoginsTested reports that this node's PostgreSQL has stopped taking logins, or takes them again.
type LoginsTested struct{ Failing bool }

func (LoginsTested) event() {}

func (Probe) action()  {}
func (Probing) event() {}
func (Probed) event()  {}

// Stall describes the commit of this node that has waited longest for its current step, such as the votes, so that the status can show stuck commits.
// DDL and large transactions are left out.
type Stall struct {
	Millis uint64
	For    mtm.NodeSet // For are the nodes whose answers the commit lacks, or this node if the commit has not been sent yet.
}

// These constants tune the detection of slow nodes. Times are in milliseconds. A node samples its delays at a fixed rate and keeps the last
// paceSamples. Each "share" is a number of those samples, and so a percentage of the time.
const (
	paceSamples = 100
	// usualShare defines a node's usual latency (mtm.Pace.Usual), by which it is judged slow: the latency of its disk and PostgreSQL that it
	// reaches or exceeds for this percentage of the time.
	usualShare = 40
	// lateShare is the percentage of the time for which commits must have waited Config.SlowAfter or longer for a peer, for that peer to count as
	// late. It is lower than the percentage for a node's own latency (usualShare), because the first SlowAfter of each wait is not counted.
	lateShare = 25
	peakShare = 15
	// loadedShare is the percentage of loaded samples from which a node is allowed a higher latency before it is excluded as slow. It is below
	// lateShare: the node may notice heavy work later than the peer that sent it, and the allowance must apply first.
	loadedShare = 20
	// lagShare is the percentage of the time for which a peer's heartbeat answers must be overdue for the link to count as lagging. It is low, so
	// that a bad link is noticed well before the node at either end counts as slow.
	lagShare = 5
	// cleanShare is the percentage of the sampling window (10 s or more) with overdue heartbeat answers below which the link to a peer counts as
	// healthy. A node blames a peer for a stalling link only while its links to a majority are healthy.
	cleanShare = 3
	// busyShare is the percentage of the time with clients' statements running at which a node counts as busy, and is allowed a higher latency before
	// it is excluded as slow. It is below lateShare, so that under a new load the node counts as busy before its peers have enough samples to call it
	// late.
	busyShare = 20
	// recentShare is the number of newest latency samples of which at least one must be slow for a node to count as slow. A node that has recovered is
	// thus not excluded for its older samples.
	recentShare = 25

	paceWindow = 10_000 // paceWindow is the minimum time, in milliseconds, over which latency samples are kept to judge whether a node is slow.
	// windowSilences is the minimum time over which latency samples are kept, in multiples of the heartbeat timeout (Config.Silence). One pause that
	// is shorter than that timeout then gets no node excluded as slow.
	windowSilences = 4

	probeEvery = 250
	// probeIdle is the interval, in milliseconds, between probes while nothing commits and nothing is slow.
	probeIdle = 5000
	// briefDDL is how many milliseconds a step in the commit of DDL, such as applying it, must take to make the node loaded.
	briefDDL = 500
	// loadedAfter is how many milliseconds a node stays loaded after heavy work was last seen.
	loadedAfter = 1000
	// backlogLimit is how many milliseconds a node that has just rejoined may spend on recovery while the others wait. After that it counts as slow,
	// and may be excluded again.
	backlogLimit = 15_000
	// refusalsGap applies to a node that fails to apply other nodes' transactions through its own fault, such as a full disk. Failures less than this
	// many milliseconds apart form one period, whose length counts as latency, and can get the node excluded as slow.
	refusalsGap = 2000
	firstWindow = 14 << 10 // firstWindow is how many bytes TCP sends in its first round trip. Each further round trip doubles that.
)

// pace holds the latency measurements of this node and of its peers, by which slow nodes are detected.
type pace struct {
	own      delays
	peers    map[mtm.NodeID]*peerDelays
	sampleAt uint64
	stall    Stall
	// promptAt is when a group of this node's transactions last committed quickly on all members. A peer counts as late only for the time since
	// then, so one slow transaction among quick commits does not make the peer look slow.
	promptAt uint64

	probe      probe
	loadedEnd  uint64
	blockedEnd uint64
	codeEnd    uint64
	// busyEnd is the time until which this node probes at the interval probeEvery rather than probeIdle, because it recently had commits or was slow.
	busyEnd uint64
	// electedAt is since when this node has been a member that is not online yet, while a majority is ready to commit. Every commit needs every
	// member, so the time since then counts as this node's latency when slow nodes are sought. At other times, electedAt follows the clock.
	electedAt uint64
	// frozenAt is since when every probe has found a frozen apply worker (Probed.Frozen), or 0 if the last one found none.
	frozenAt uint64
	failedAt uint64 // failedAt is since when every probe has failed, or 0 if the last one succeeded.
	busy     bool   // busy is true if the last probe found a client's statement running.
	noLogin  bool   // noLogin is the last LoginsTested.Failing.
	// othersAt is when another node last sent a transaction here, or 0. Clients' load excuses slowness only on a node that is the sole writer.
	othersAt   uint64
	switchedAt uint64 // switchedAt is when this node entered its current generation.
	refusals   refusals
}

// peerDelays holds samples of how late one peer answers this node's commits and heartbeats.
type peerDelays struct{ commits, beats delays }

type probe struct {
	running bool
	step    mtm.Symptom
	// at is when the current step of the running probe began, or when the last probe ended.
	at uint64
	// took is the slowest step so far of the running probe.
	took delay
	// last is the slower step of the last completed probe.
	last delay
}

func (n *Node) paceWindow() uint64 { return max(paceWindow, windowSilences*n.m.Silence()) }

// tickPace takes the latency samples that are due, of this node and of its peers, and passes their summary to package generations, which excludes
// slow nodes. gap is the time since the previous tick, in milliseconds.
func (n *Node) tickPace(gap uint64) {
	p, period := &n.pace, n.paceWindow()/paceSamples
	if n.cfg.SlowAfter == 0 {
		return
	}
	if len(n.txns) > 0 || len(n.outcomes) > 0 || p.own.all[0].millis >= n.cfg.SlowAfter {
		p.busyEnd = n.now + n.paceWindow()
	}
	if n.now < p.sampleAt {
		return
	}
	own, late := n.sample()
	paused := gap >= n.cfg.SlowAfter // After a pause of this process, peers' answers may still be unread, so the peers are not counted as late.
	if paused {
		own, late = delay{millis: gap, symptom: mtm.SlowProcess}, nil
	}
	n.noteDelay(own.millis)
	own.loaded, own.busy = n.now < p.loadedEnd+gap, p.busy
	due := 1 + (n.now-p.sampleAt)/period
	p.sampleAt += due * period
	for range min(due, 1+n.m.Silence()/period) {
		p.own.add(own)
	}
	for _, id := range n.gen.Members.Without(n.cfg.ID).IDs() {
		if p.peers[id] == nil {
			p.peers[id] = &peerDelays{}
		}
		if p.peers[id].commits.add(delay{millis: late[id]}); !paused {
			p.peers[id].beats.add(delay{millis: n.m.Unanswered(id)})
		}
	}
	n.m.SetPace(n.summary())
	n.abortStuckInUserCode()
}

// startProbe starts a probe, if one is due.
func (n *Node) startProbe() {
	p := &n.pace
	if n.cfg.SlowAfter == 0 {
		return
	}
	if idle := n.now - p.probe.at; !p.probe.running && !n.m.Detached() && !n.leaving && (idle >= probeIdle || idle >= p.probe.pause() && n.now < p.busyEnd) {
		p.probe = probe{running: true, step: mtm.SlowJournal, at: n.now, last: p.probe.last}
		n.persist(mtm.RecReserve{Upto: n.reserved}) // This record changes nothing; it only forces a journal sync like that of a vote.
		n.do(Probe{})
	}
}

// sample measures, in order to detect slow nodes, this node's own current latency, such as that of its disk, and how long its small commits have
// been waiting for each peer's answer. It also records in pace.stall, for the node's status, the longest wait of such a commit.
func (n *Node) sample() (own delay, late map[mtm.NodeID]uint64) {
	p := &n.pace
	own, late, p.stall = p.probe.delay(n.now), map[mtm.NodeID]uint64{}, Stall{}
	if n.online() || !n.gen.Members.Has(n.cfg.ID) || !n.m.OnlinePeers().With(n.cfg.ID).IsMajorityOf(n.gen.Configured) {
		p.electedAt = n.now
	}
	// This node is excluded. While it was recovering after its last return, commits waited for it, and that wait was sampled as its latency
	// (SlowElected). Drop those samples, or they would get it excluded as slow again as soon as it returns.
	if !n.gen.Members.Has(n.cfg.ID) {
		p.own.drop(mtm.SlowElected)
	}
	// Every commit needs every member, so a rejoined node keeps all commits waiting until it is online. That wait counts as its latency, and can get
	// it excluded. While it applies missed commits, it gets backlogLimit first: under load, it might never catch up unless the others wait.
	if elected := n.now - p.electedAt; elected >= backlogLimit || len(n.pending) == 0 {
		own.atLeast(elected, mtm.SlowElected)
	}
	if r := p.refusals; n.now < r.last+refusalsGap {
		own.atLeast(r.last-r.first, mtm.SlowRefusing)
	}
	if p.frozenAt != 0 {
		own.atLeast(n.now-p.frozenAt, mtm.SlowFrozen)
	}
	if p.failedAt != 0 {
		own.atLeast(n.now-p.failedAt, mtm.SlowFailing)
	}
	for _, t := range n.txns {
		waited := n.now - t.stepAt
		if t.isLarge() {
			if t.local != localMissed && (t.payload.Size > groupBytes || t.payload.Spill != "" || waited >= briefDDL) {
				p.loadedEnd = n.now + loadedAfter
			}
			continue
		}
		if t.local == localFinishing && !t.open {
			own.atLeast(waited, mtm.SlowCommit)
		}
		if t.local == localApplying || t.local == localSession {
			n.noteDelay(waited)
		}
		awaited := n.awaitedBy(t)
		// Count t's wait, less the network's travel time, as lateness of the members that have not answered. Skip an arriving member, since it
		// reports that delay itself.
		for _, id := range awaited.Intersect(n.up()).Minus(n.m.Arriving()).IDs() {
			travel := n.m.RoundTrip(id) * uint64(1+bits.Len64(uint64(t.payload.Size/firstWindow)))
			late[id] = max(late[id], min(waited-min(waited, travel), n.now-p.promptAt))
		}
		if stall := n.stallOf(t, awaited); awaited != 0 && stall.Millis > p.stall.Millis {
			p.stall = stall
		}
	}
	return own, late
}

// stallOf returns the Stall of t's commit. If a member keeps refusing t through a fault of its own, all attempts count as one wait, because the
// client has waited throughout.
func (n *Node) stallOf(t *txn, awaited mtm.NodeSet) Stall {
	if c := t.coord; c != nil {
		if len(c.parts) > 0 {
			c = c.parts[0].coord
		}
		if by := c.attempts.refusers.Intersect(n.gen.Members).Minus(t.coord.votes); by != 0 {
			return Stall{Millis: n.now - c.attempts.began, For: by}
		}
	}
	return Stall{Millis: n.now - t.stepAt, For: awaited}
}

// awaitedBy returns the nodes whose answers this node's transaction t lacks for its current protocol step. The set is empty if t is of another
// node, or is not prepared yet.
func (n *Node) awaitedBy(t *txn) mtm.NodeSet {
	switch c := t.coord; {
	case c == nil || !c.permitted || !c.prepared:
		return 0
	case t.outcome != undecided:
		return n.holdersOf(t).Minus(c.done)
	case !t.journaled:
		return cmp.Or(n.gen.Members.Minus(n.up()), mtm.Nodes(n.cfg.ID))
	case c.withdrawn || !t.accepted.IsZero():
		return cmp.Or(n.gen.Members.Minus(c.accepts).Without(n.cfg.ID), mtm.Nodes(n.cfg.ID))
	default:
		return cmp.Or(c.members.Minus(c.votes).Without(n.cfg.ID), mtm.Nodes(n.cfg.ID))
	}
}

func (n *Node) summary() mtm.Pace {
	p, floor := &n.pace, n.cfg.SlowAfter
	usual := p.own.usual(floor, usualShare)
	s := mtm.Pace{
		Measured: p.own.known(), Usual: usual.millis, Symptom: usual.symptom, Peak: p.own.reached(peakShare).millis,
		Loaded: p.own.loaded(floor), Blocked: n.now < p.blockedEnd, Busy: p.own.busy() && (p.othersAt == 0 || n.now >= p.othersAt+n.paceWindow()),
		Outvoted: n.outvoted(), Overdue: n.overdue(), NoSlot: n.noSlot(), NoLogin: p.noLogin, UserCode: n.now < p.codeEnd,
	}
	peers := n.gen.Members.Without(n.cfg.ID)
	for _, id := range peers.IDs() {
		by := p.peers[id].commits.usual(floor, lateShare).millis
		if by < floor || by <= s.LateBy {
			continue
		}
		var peaks []uint64
		for _, other := range peers.Without(id).IDs() {
			if d := &p.peers[other].commits; d.known() {
				peaks = append(peaks, d.reached(peakShare).millis)
			}
		}
		if others, late := generations.Outlier(by, peaks, n.gen.Configured.Len()/2); late {
			s.Late, s.LateBy, s.InTime = id, by, others
		}
	}
	s.Lagging, s.LagBy = n.lagging(peers)
	return s
}

// lagging returns the peer whose heartbeat answers stall most often, and by how many milliseconds (mtm.Pace.Lagging and LagBy). It returns zeros
// unless this node's links to a majority are healthy. Heartbeats reveal stalls also on links that no commit of this node uses.
func (n *Node) lagging(peers mtm.NodeSet) (worst mtm.NodeID, by uint64) {
	floor, clean, most := n.cfg.SlowAfter, mtm.Nodes(n.cfg.ID), lagShare-1
	for _, id := range peers.IDs() {
		beats := &n.pace.peers[id].beats
		switch stalls := beats.above(floor); {
		case stalls < cleanShare:
			clean = clean.With(id)
		case stalls > most:
			worst, by, most = id, beats.usual(floor, lateShare).millis, stalls
		}
	}
	if !clean.IsMajorityOf(n.gen.Configured) {
		return 0, 0
	}
	return worst, by
}

// pause returns the milliseconds until the next probe. The value is jittered, so that probes do not fall in step with a periodic stall.
func (p *probe) pause() uint64 { return probeEvery/2 + (p.at*0x9e3779b97f4a7c15>>32)%probeEvery }

// delay returns the latency by which this node is judged slow: the slowest step of its last probe and of the running one.
func (p *probe) delay(now uint64) delay {
	d := p.last
	if p.running {
		d.atLeast(p.took.millis, p.took.symptom)
		d.atLeast(now-p.at, p.step)
	}
	return d
}

// next ends a step of the probe. It records the step's duration, and starts timing the write in PostgreSQL.
func (p *probe) next(now uint64) {
	p.took.atLeast(now-p.at, p.step)
	p.step, p.at = mtm.SlowPostgres, now
}

func (n *Node) probed(ev Probed) {
	p := &n.pace
	p.probe.next(n.now)
	p.probe.running, p.probe.last = false, p.probe.took
	if ev.Loaded {
		p.loadedEnd = n.now + loadedAfter
	}
	if p.frozenAt = cmp.Or(p.frozenAt, n.now); !ev.Frozen {
		p.frozenAt = 0
	}
	if p.failedAt, p.busy = cmp.Or(p.failedAt, n.now), ev.Busy; !ev.Failed {
		p.failedAt = 0
	}
	if ev.Blocked || ev.UserCode {
		p.blockedEnd = n.now + n.paceWindow()
	}
	if ev.UserCode {
		p.codeEnd = p.blockedEnd
	}
}

// refusals tracks for how long this node has kept failing to apply other nodes' transactions through its own fault, such as a full disk. That time
// counts as latency, so that the node is excluded like a slow one.
type refusals struct {
	first, last uint64
	// of is the other node's transaction that this node last failed to apply through its own fault, or zero. Such failures hold up commits as slowness
	// does, so they can get this node excluded, until a retry of that transaction succeeds.
	of mtm.GID
}

// note records err, the result of applying another node's transaction t. A fault of this node, such as a full disk, starts or extends a period of
// failures, which can get the node excluded as slow. The period ends when the transaction that failed last is applied successfully.
func (r *refusals) note(now uint64, t *txn, err *mtm.Error) {
	switch {
	case err == nil && t.payload.Parts.Names(t.gid, r.of):
		*r = refusals{}
	case err != nil && err.NodeFault:
		if r.of.IsZero() || now >= r.last+refusalsGap {
			r.first = now
		}
		r.last, r.of = now, append(t.payload.Parts.Of(t.gid), t.gid)[0]
	}
}

// enterPace is called before this node enters generation g. For each node that rejoins, it discards the latency samples and the recorded refusals, so
// that old evidence does not get the node excluded again.
func (n *Node) enterPace(g mtm.Generation) {
	n.pace.switchedAt = n.now
	for _, id := range g.Members.Minus(n.gen.Members).IDs() {
		n.clearRefusals(id)
		if delete(n.pace.peers, id); id == n.cfg.ID {
			n.pace.forget()
		}
	}
}

// holdElections suspends or resumes elections, for mtmctl pause and resume. Resuming discards all latency samples: a node that was down meanwhile
// stayed a member, so its absence was sampled as a delay.
func (n *Node) holdElections(on bool) {
	if n.m.Held() && !on {
		n.pace.forget()
		n.m.SetPace(mtm.Pace{})
	}
	n.m.Hold(on)
}

func (p *pace) forget() {
	p.own = delays{}
	clear(p.peers)
}

// reach returns the milliseconds that deadlines must allow for each round trip to the furthest peer, or 0 on a local network.
func (n *Node) reach() uint64 {
	if n.m == nil { // the journal is being replayed
		return 0
	}
	return n.m.Reach()
}

// resolveAfter returns Config.ResolveAfter plus two round trips: the milliseconds that a resolver needs to decide an in-doubt transaction.
func (n *Node) resolveAfter() uint64 { return n.cfg.ResolveAfter + 2*n.reach() }

// keptOut returns the excluded nodes that may not rejoin yet, and so need no messages about t. They take no part in its commit, may be too slow
// to keep up with the messages, and will get t by recovery.
func (n *Node) keptOut(t *txn) (nodes mtm.NodeSet) {
	if t.gid.Gen == n.gen.Num && n.gen.Members != n.gen.Configured {
		for _, a := range n.m.Absent() {
			nodes = nodes.With(a.Node)
		}
	}
	return nodes
}
