package coordinator

import (
	"cmp"
	"math/bits"

	"mtm"
	"mtm/generations"
)

// This file measures how slow this node is, and who delays its small commits. generations/slow.go judges by that.
//
// Delays are sampled by the clock, not by the commit: a node that stalls completes few commits, but takes most of the time.

// Probe asks for a small durable write in PostgreSQL. It follows a sync of the journal. → Probing at once, and then Probed.
type Probe struct{}

// Probing says that the driver has a Probe.
type Probing struct{}

// Probed ends a Probe, whether or not the write succeeded.
type Probed struct {
	Loaded  bool // PostgreSQL writes much WAL
	Blocked bool // another node's transaction waits for a lock
	Frozen  bool // a process that applied one does not run, and keeps its locks
	Failed  bool // the write has failed
	Busy    bool // a client's statement is running
}

func (Probe) action()  {}
func (Probing) event() {}
func (Probed) event()  {}

// Stall is the small commit of this node that has waited longest for its present step.
type Stall struct {
	Millis uint64
	For    mtm.NodeSet // whose answers are missing; this node if it has not left yet
}

// Times are in milliseconds.
const (
	paceSamples = 100
	usualShare  = 40 // of the samples; see mtm.Pace
	lateShare   = 25 // for answers: the first milliseconds of each wait are below the floor, so short waits take more time than they show
	peakShare   = 15
	loadedShare = 20 // below lateShare: a node that applies large work may hear of it after its origin
	lagShare    = 5  // in which a link stalls: well before either of its ends is late
	cleanShare  = 3  // … and in fewer it does not
	busyShare   = 20 // in which clients' statements run; below lateShare, so that it is known before their load convicts
	recentShare = 25 // a delay that is in none of the last so many samples is over

	paceWindow     = 10_000 // at least
	windowSilences = 4      // … and so many times Config.Silence: one pause that the operator allows convicts nobody

	probeEvery   = 250
	probeIdle    = 5000     // while nothing commits, and nothing is slow
	briefDDL     = 500      // a step of DDL that takes less is no large work
	loadedAfter  = 1000     // for which large work counts after it was seen
	backlogLimit = 15_000   // for which an elected node may apply what it has missed
	refusalsGap  = 2000     // refusals with less between them are one stretch
	firstWindow  = 14 << 10 // bytes that TCP sends in its first round trip; each further one doubles that
)

// pace is the state of the measurements.
type pace struct {
	own      delays
	peers    map[mtm.NodeID]*peerDelays
	sampleAt uint64
	stall    Stall
	promptAt uint64 // when a group last committed in good time: one slow transaction beside it accuses nobody

	probe      probe
	loadedEnd  uint64
	blockedEnd uint64
	busyEnd    uint64 // until when to probe often
	electedAt  uint64 // when this node was last online, or no member
	frozenAt   uint64 // since when all probes have found a frozen process; 0: the last has not
	failedAt   uint64 // since when all probes have failed; 0: the last has not
	busy       bool   // by the last probe
	othersAt   uint64 // when another node last sent a transaction; 0: none has
	switchedAt uint64 // when this generation began here
	refusals   refusals
}

// peerDelays are how late a peer answers.
type peerDelays struct{ commits, beats delays }

type probe struct {
	running bool
	step    mtm.Symptom
	at      uint64 // when that step began, or the last probe ended
	took    delay  // by the slower step of this probe
	last    delay  // … and of the last
}

func (n *Node) paceWindow() uint64 { return max(paceWindow, windowSilences*n.m.Silence()) }

// tickPace is called with the time since the previous tick.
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
	paused := gap >= n.cfg.SlowAfter // what has come meanwhile is not read yet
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
}

// startProbe does, if one is due.
func (n *Node) startProbe() {
	p := &n.pace
	if n.cfg.SlowAfter == 0 {
		return
	}
	if idle := n.now - p.probe.at; !p.probe.running && !n.m.Detached() && !n.leaving && (idle >= probeIdle || idle >= p.probe.pause() && n.now < p.busyEnd) {
		p.probe = probe{running: true, step: mtm.SlowJournal, at: n.now, last: p.probe.last}
		n.persist(mtm.RecReserve{Upto: n.reserved}) // nothing new, but synced like any vote
		n.do(Probe{})
	}
}

// sample is this node's own delay now, and for how long its small commits have waited for each peer.
func (n *Node) sample() (own delay, late map[mtm.NodeID]uint64) {
	p := &n.pace
	own, late, p.stall = p.probe.delay(n.now), map[mtm.NodeID]uint64{}, Stall{}
	if n.online() || !n.gen.Members.Has(n.cfg.ID) || !n.m.OnlinePeers().With(n.cfg.ID).IsMajorityOf(n.gen.Configured) {
		p.electedAt = n.now
	}
	if !n.gen.Members.Has(n.cfg.ID) { // or its last election would convict it at its next
		p.own.drop(mtm.SlowElected)
	}
	if elected := n.now - p.electedAt; elected >= backlogLimit || len(n.pending) == 0 { // under load it might never return, unless the others wait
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
		for _, id := range awaited.Intersect(n.up()).Minus(n.m.Arriving()).IDs() { // those accuse themselves, as above
			travel := n.m.RoundTrip(id) * uint64(1+bits.Len64(uint64(t.payload.Size/firstWindow)))
			late[id] = max(late[id], min(waited-min(waited, travel), n.now-p.promptAt))
		}
		if stall := n.stallOf(t, awaited); awaited != 0 && stall.Millis > p.stall.Millis {
			p.stall = stall
		}
	}
	return own, late
}

// stallOf is the wait of t for its present step. If a member refuses it for a fault of its own, all attempts since are one wait for that member.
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

// awaitedBy is whose answers an own transaction lacks for its present step.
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
		Outvoted: n.outvoted(), Overdue: n.overdue(), NoSlot: n.noSlot,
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

// lagging is mtm.Pace.Lagging and LagBy. Heartbeats show links that no commit of this node uses.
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

// pause varies, so that the probes do not fall in step with a stall that repeats.
func (p *probe) pause() uint64 { return probeEvery/2 + (p.at*0x9e3779b97f4a7c15>>32)%probeEvery }

// delay is that of the slowest step of the last probe and of the running one.
func (p *probe) delay(now uint64) delay {
	d := p.last
	if p.running {
		d.atLeast(p.took.millis, p.took.symptom)
		d.atLeast(now-p.at, p.step)
	}
	return d
}

// next ends a step of the probe.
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
	if ev.Blocked {
		p.blockedEnd = n.now + n.paceWindow()
	}
}

// refusals is a stretch in which this node refuses transactions for faults of its own.
type refusals struct {
	first, last uint64
	of          mtm.GID // the client's transaction that was refused last; zero: there is no stretch
}

// note takes the result of an apply. The stretch is over when what was refused succeeds.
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

// enterPace is called before a switch to g. A node that returns is judged anew.
func (n *Node) enterPace(g mtm.Generation) {
	n.pace.switchedAt = n.now
	for _, id := range g.Members.Minus(n.gen.Members).IDs() {
		n.pardon(id)
		if delete(n.pace.peers, id); id == n.cfg.ID {
			n.pace.forget()
		}
	}
}

// holdElections takes a Hold. At its end all nodes are judged anew: one that was away stayed a member, so its absence was sampled as a delay.
func (n *Node) holdElections(on bool) {
	if n.m == nil {
		return
	}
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

// reach is what deadlines must allow for each round trip.
func (n *Node) reach() uint64 {
	if n.m == nil {
		return 0
	}
	return n.m.Reach()
}

// resolveAfter is the time that a resolver needs.
func (n *Node) resolveAfter() uint64 { return n.cfg.ResolveAfter + 2*n.reach() }

// keptOut are the nodes that need not hear of t: they take no part in it, and may be too slow to keep up. Recovery brings it.
func (n *Node) keptOut(t *txn) (nodes mtm.NodeSet) {
	if n.m != nil && t.gid.Gen == n.gen.Num && n.gen.Members != n.gen.Configured {
		for _, a := range n.m.Absent() {
			nodes = nodes.With(a.Node)
		}
	}
	return nodes
}
