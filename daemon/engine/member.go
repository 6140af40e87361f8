package engine

import (
	"context"
	"sync"
	"time"

	"mtm/coordinator"
	"mtm/coordinator/journal"
	"mtm/dmq"
	"mtm/internal/mtm"
	"mtm/logrep/apply"
	"mtm/logrep/applymissed"
	"mtm/logrep/capture"
	"mtm/logrep/nodestate"
	"mtm/sql/gateway"
)

// Links holds what the event loop needs from the rest of the daemon: the gateway, the message queue to the peers, and callbacks. Except for Upgrade
// and Describe, no function may block.
type Links struct {
	Gateway  *gateway.Server
	NewQueue func(dmq.Sink) (*dmq.Queue, error)
	Upgrade  func(context.Context) error // Upgrade tries to upgrade the SQL schema mtm. It is nil if the schema is current.
	PeerUp   func(mtm.NodeID)
	PeerDown func()
	Status   func(coordinator.Status) // Status is called with each new status of the state machine.
	// Changed is called when the node's status has changed, unless the only change is how far the node has caught up on missed commits.
	Changed func()

	// Recovers is called before a missed commit is applied in a database, so that the daemon can start its background upkeep there.
	Recovers func(mtm.DatabaseID)
	// Describe returns a database's name, for the report of a write that bypassed replication (an incident). It may block.
	Describe func(mtm.DatabaseID) string
}

// Member is the running machinery of a cluster node, for one run of mtmd: the event loop, and the drivers that exchange messages with peers, decode
// the WAL, and apply and finish transactions.
type Member struct {
	Queue    *dmq.Queue
	Capture  *capture.Capture
	Finisher *apply.Finisher

	gateway  *gateway.Server
	applier  *apply.Applier
	others   *others
	finishes *finishes
	catchUp  *catchUp
	referee  *judge
	holds    *holds
	ledger   *Ledger
	loop     *loop
	absence  absence
	gone     chan struct{} // gone is closed when this node has left, and the other nodes go on without it.
	older    chan struct{} // older is closed when this node turns out to have been restored from an older copy of itself.
	parts    []func(context.Context) error

	peerFeatures *peerFeatures
}

// Attach connects the restored state machine to the drivers that do its I/O: peer messages, logical decoding, and applying and finishing
// transactions. The caller must run the functions that the result's Parts method returns.
func (e *Engine) Attach(r *Restored, links Links) (*Member, error) {
	lr, log := r.from.Logrep, e.cfg.Log
	sink := &sink{node: e.cfg.NodeID, gate: e.gate, large: &e.gate.large, mail: e.mail, gateway: links.Gateway, ages: &e.gate.ages, peerUp: links.PeerUp, peerDown: links.PeerDown, ledger: r.ledger, incident: e.incident, describe: links.Describe, log: e.cfg.Log}
	sink.turns = e.locks.turns
	sink.turns.open()
	queue, err := links.NewQueue(sink)
	if err != nil {
		return nil, err
	}
	sink.readers = e.readers
	sink.greeted = func(id mtm.NodeID) { r.peerFeatures.note(id, queue.Features(id)) }
	sink.streams = journal.NewStreamer(e.cfg.Journal, journal.StreamConfig{Send: queue.Send, Large: queue.Large, Every: recoverAfter / 3, Log: log})
	renew := &renewer{post: e.mail.post, endAll: links.Gateway.EndAll, log: log, wants: make(chan struct{}, 1)}
	renew.noSlot.Store(r.node.Status().NoSlot)
	sink.serial, lr.Certify = e.gate.serial, e.gate.serial.arrive
	e.gate.serial.inherit(r.prepared)
	lr.Ended, lr.Missing = r.ledger.Ended, r.ledger.Missing
	lr.AbortSession = sink.abortSession
	lr.SlotLost = renew.slotLost
	m := &Member{Queue: queue, peerFeatures: r.peerFeatures, gateway: links.Gateway, holds: &e.gate.holds, ledger: r.ledger, gone: make(chan struct{}), older: make(chan struct{})}
	lr.Finishable = func(ctx context.Context, id mtm.DatabaseID) error { return m.others.finishable(ctx, id) }
	lr.Upgraded = e.upgrading.begin(links.Upgrade != nil)
	m.Capture, m.applier = capture.NewCapture(lr, sink), apply.NewApplier(lr, sink)
	m.applier.SetArbiter(sink.arbitrate)
	m.applier.Begin(r.prepared)
	m.others = newOthers(lr, sink, m, r.from)
	sink.others, lr.Elsewhere = m.others, m.others.queueStray
	for gid, id := range r.elsewhere {
		m.others.placeRemote(gid, id)
	}
	m.Finisher = apply.NewFinisher(lr, sink)
	recoverer := applymissed.NewRecoverer(lr, sink)
	e.gate.attach(m.others.captureOf, lr.Catalog)
	fates := &fates{gate: e.gate, log: log, ask: func(ctx context.Context, xid uint64) (bool, error) { return capture.Committed(ctx, lr, xid) }}
	if m.referee, err = e.newJudge(); err != nil {
		return nil, err
	}
	m.catchUp, m.finishes = &catchUp{taken: recoverer.Taken}, &finishes{to: m.others, open: e.gate.end}
	sink.finishes, e.gate.holds.finished = m.finishes, m.finishes.finished
	renew.renew = m.Capture.Renew
	prober := &prober{connect: e.cfg.Connect, post: e.mail.post, frozen: m.applier.Frozen, busy: e.busy, userCode: m.applier.InUserCode,
		failures: e.cfg.Metrics.FailedProbes, log: log, asked: make(chan struct{}, 1)}
	acts := &actor{
		others: m.others, recovers: links.Recovers, applier: m.applier, finishes: m.finishes, recoverer: recoverer, gate: e.gate, locks: e.locks, gateway: links.Gateway,
		journal: e.cfg.Journal, ledger: r.ledger, streams: sink.streams, referee: m.referee, renew: renew, log: log, warm: sync.OnceFunc(m.applier.Warm),
		gone: sync.OnceFunc(func() { close(m.gone) }), outdated: sync.OnceFunc(func() { close(m.older) }), prober: prober, stamp: m.Finisher.Stamp,
	}
	send := func(m mtm.Message) {
		if p, ok := m.Body.(mtm.Prepare); ok {
			e.gate.sending(p)
		} else if v, ok := m.Body.(mtm.Vote); ok && v.Pledge {
			e.cfg.Metrics.Pledges.Inc()
		}
		queue.Send(m)
	}
	effects := hands{send: send, act: acts.act, reply: e.gate.reply, mark: e.gate.mark, heard: e.gate.heard}
	loop := newLoop(r.node, e.mail, e.cfg.Journal, effects, e.cfg.Metrics, log, e.gate.lease.clock)
	m.loop, loop.readers, loop.awaitNote = loop, e.readers, e.cfg.AwaitNote
	loop.lease = func(end uint64) { e.gate.lease.extend(e.upgrading.lease(end)) }
	slow := &slowHistory{log: log}
	loop.shown = func(s coordinator.Status) coordinator.Status {
		slow.note(time.Now(), s)
		return e.upgrading.status(s)
	}
	loop.counted = e.onCounted
	loop.status = func(s coordinator.Status) {
		m.catchUp.note(time.Now(), s)
		if s.Donor != 0 {
			recoverer.Warm()
		}
		if m.Capture.Rest(s.Rests); s.Rests || s.NoSlot { // later they start from the new slot, instead of decoding all that was recovered
			m.others.captures.StopUnused()
		}
		renew.follow(s.NoSlot)
		e.onStatus(e.status.Swap(&s), s, links.Changed)
		links.Status(s)
		if c := e.stirred.Swap(nil); c != nil {
			close(*c)
		}
	}
	m.parts = []func(context.Context) error{
		loop.Run, queue.Run, m.Capture.Run, m.Capture.TendSlot, m.applier.Run, m.Finisher.Run, recoverer.Run, sink.streams.Run, prober.run,
		m.referee.run, fates.run, e.cancelOverdue, renew.run, m.failIfOlder, m.others.captures.Run, m.others.finishers.Run, m.others.placeStrays,
		func(ctx context.Context) error { return r.ledger.Run(ctx, m.Capture.Decoded) },
	}
	if links.Upgrade != nil {
		m.parts = append(m.parts, func(ctx context.Context) error { return e.upgrading.run(ctx, links.Upgrade, recoverer, log) })
	}
	e.current.Store(m)
	return m, nil
}

// attach gives the commit gate, which admits the sessions' commits, its callbacks into logical decoding (package logrep). They tell
// decoding which transactions to expect.
func (g *gate) attach(captureOf func(mtm.GID) *capture.Capture, catalog *nodestate.Catalog) {
	expect := func(gid mtm.GID) { captureOf(gid).Expect(gid) }
	expectOpen := func(gid mtm.GID) { captureOf(gid).ExpectOpen(gid) }
	announce := func(gid mtm.GID, does bool) {
		if does {
			catalog.Announces(gid)
		} else {
			catalog.AnnouncesNot(gid)
		}
	}
	ordered := func(gid mtm.GID, o mtm.Order) { captureOf(gid).Ordered(gid, o) }
	g.ordered.Store(&ordered)
	g.expect.Store(&expect)
	g.announce.Store(&announce)
	g.expectOpen.Store(&expectOpen)
	g.holds.catalog.Store(catalog)
}

// Parts returns the Member's long-running functions. The caller must run them all concurrently, until the first error. The error dmq.ErrOlder
// means that the node was restored from an older copy of itself.
func (m *Member) Parts() []func(context.Context) error { return m.parts }

func (m *Member) failIfOlder(ctx context.Context) error {
	select {
	case <-m.older:
		return dmq.ErrOlder
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Suspend closes the node's links to its peers until Resume, because its PostgreSQL is unavailable for the reason why.
func (m *Member) Suspend(why error) { m.setUnable(&m.absence.postgres, why) }

// Resume reopens the node's links to its peers when its PostgreSQL is available again (see Suspend), unless another reason keeps them closed.
func (m *Member) Resume() { m.setUnable(&m.absence.postgres, nil) }

// StayAway closes the node's links to its peers because of the disk problem why. A call with nil lifts that.
func (m *Member) StayAway(why error) { m.setUnable(&m.absence.disk, why) }

// Stuck returns why the node cannot commit although PostgreSQL answers, or nil if it can.
func (m *Member) Stuck() error { return m.holds.stuck() }
