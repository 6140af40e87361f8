package engine

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"mtm/coordinator"
	"mtm/daemon/fault"
	"mtm/daemon/metrics"
	"mtm/internal/mtm"
	"mtm/internal/pg/fulldisk"
	"mtm/sql/gateway/api"
)

// gate stands between client sessions and the brain: it numbers transactions while the brain lets it, bounds how many
// are in flight, and hands the outcomes back. It implements gateway.Commits.
type gate struct {
	id      mtm.NodeID
	post    func(coordinator.Event)
	metrics *metrics.Metrics
	timeout time.Duration // how long a permit is waited for
	resolve time.Duration // how long an outcome is waited for
	log     *slog.Logger
	slow    time.Duration // a commit that takes so long is logged; 0: none is
	grace   time.Duration // see OutageGrace
	hang    func() bool   // Config.LoginsHang

	expect     atomic.Pointer[func(mtm.GID)] // tells capture that gid is due; nil before the node serves
	expectOpen atomic.Pointer[func(mtm.GID)] // … of one that its session holds open
	holds      holds
	ages       ages
	serial     *certifier
	large      largeTransactions
	lease      *lease
	reserve    fulldisk.Reserve
	ordered    atomic.Pointer[func(mtm.GID, mtm.Order)] // has capture deliver an order without a slot
	announce   atomic.Pointer[func(mtm.GID, bool)]      // tells logrep that a session prepares something for its client, or that it does not; nil before the node serves

	mu         sync.Mutex
	open       bool
	ordersOnly atomic.Bool // see coordinator.OpenGate; it changes under mu
	reason     *mtm.Error  // why it is not open
	gen        uint64
	next       uint64
	below      uint64
	limit      int
	preparing  int
	stopped    int                 // who keeps new transactions waiting (still)
	closing    uint64              // the Seq of the CloseGate that is being carried out
	inFlight   int                 // are not finished everywhere
	waiting    map[mtm.GID]*commit // until Wait has taken the outcome
	changed    chan struct{}       // closed and replaced whenever somebody may go on

	queued     int       // sessions that wait for a permit
	queueMoved time.Time // when the first of them came, or a permit was given last
}

// commit is one transaction between its permit and its outcome.
type commit struct {
	done  chan *mtm.Error
	asked time.Time // for the permit
	began time.Time
	age   uint64
	last  time.Time  // when the last phase ended; zero until it is prepared
	from  mtm.NodeID // whose word about it came last
	spans []span     // so far

	database mtm.DatabaseID
	order    *mtm.Order // what it does, if there was no slot to capture that
	prepared time.Time  // zero until it is

	sentAs  mtm.GID // under which name it left last: its own, or that of its group
	reached string  // the last phase that the loop has marked

	tables whereabouts
}

// span is how long a phase took, and which node was waited for last, if others were.
type span struct {
	phase string // as the metrics name it
	took  time.Duration
	from  mtm.NodeID
}

func (c *commit) end(phase string, took time.Duration) {
	s := span{phase: phase, took: took}
	switch phase {
	case "votes", "precommit", "commit_peers":
		s.from = c.from
	}
	c.spans = append(c.spans, s)
}

func newGate(id mtm.NodeID, post func(coordinator.Event), m *metrics.Metrics, l *lease, timeout, resolve time.Duration) *gate {
	g := &gate{
		id: id, log: slog.New(slog.DiscardHandler), post: post, metrics: m, lease: l, timeout: timeout, resolve: resolve, waiting: map[mtm.GID]*commit{},
		reserve: noReserve{}, serial: newCertifier(post), changed: make(chan struct{}), reason: mtm.NotOnline(mtm.StatusDisabled, "The node is starting."),
	}
	g.holds.ending, g.holds.xids, g.holds.overdue = map[mtm.GID]bool{}, map[mtm.GID]uint64{}, make(chan goneTxn)
	g.holds.since = map[mtm.GID]time.Time{}
	g.holds.obey, g.holds.more = map[mtm.GID]func(api.Order){}, make(chan struct{}, 1)
	return g
}

func (g *gate) wake() {
	close(g.changed)
	g.changed = make(chan struct{})
}

// allow carries out coordinator.OpenGate.
func (g *gate) allow(a coordinator.OpenGate) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.next = max(g.next, a.First)
	g.open, g.reason, g.gen, g.below, g.limit = true, nil, a.Gen, a.Below, a.Limit
	g.ordersOnly.Store(a.OrdersOnly)
	g.wake()
}

// forbid carries out coordinator.CloseGate.
func (g *gate) forbid(a coordinator.CloseGate) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.open, g.reason, g.closing = false, a.Reason, a.Seq
	g.ordersOnly.Store(false)
	g.closedIfIdle()
}

// closes reports whether that CloseGate is still being carried out.
func (g *gate) closes(seq uint64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return !g.open && g.closing == seq && g.preparing > 0
}

func (g *gate) closedIfIdle() {
	if !g.open && g.preparing == 0 {
		g.post(coordinator.GateClosed{Next: g.next, Seq: g.closing})
	}
}

// Admit implements gateway.Commits.
func (g *gate) Admit(ctx context.Context, write bool) error {
	if write && g.ordersOnly.Load() { // its open transaction would delay the new slot
		return errNoSlot
	}
	return g.lease.hold(ctx)
}

// committing counts the sessions that wait for a permit or an outcome.
func (g *gate) committing() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.waiting) + g.queued
}

// Refused implements gateway.Commits.
func (g *gate) Refused() *mtm.Error { return g.lease.refused() }

// OutageGrace tells the gateway how long sessions stay open while the node refuses reads; 0: without limit.
func (g *gate) OutageGrace() time.Duration { return g.grace }

// Permit implements gateway.Commits.
func (g *gate) Permit(ctx context.Context, age uint64) (mtm.GID, error) {
	return g.permitIn(ctx, mtm.HomeDatabase, age, nil)
}

// permitIn posts Permitted under the lock, so the core meets the numbers in order. order is nil for any other transaction.
func (g *gate) permitIn(ctx context.Context, database mtm.DatabaseID, age uint64, order *mtm.Order) (mtm.GID, error) {
	if age == 0 {
		age = uint64(time.Now().UnixMicro())
	}
	asked := time.Now()
	var timer *time.Timer
	for {
		g.mu.Lock()
		slotless := g.ordersOnly.Load()
		if slotless && order == nil {
			g.mu.Unlock()
			return mtm.GID{}, errNoSlot
		}
		if g.open && g.stopped == 0 && g.next < g.below && g.inFlight < g.limit {
			gid := mtm.GID{Origin: g.id, Gen: g.gen, Seq: g.next}
			g.next++
			g.preparing++
			g.inFlight++
			c := &commit{database: database, done: make(chan *mtm.Error, 1), asked: asked, began: time.Now(), spans: make([]span, 0, 7)}
			if slotless {
				c.order = order
			}
			c.end("permit", c.began.Sub(asked))
			g.waiting[gid], g.queueMoved = c, c.began
			c.age = g.ages.of(age)
			g.post(coordinator.Permitted{GID: gid, Age: c.age, DDLAge: g.ages.ofDDL(age), Order: slotless})
			g.mu.Unlock()
			fault.Point("permit")
			return gid, nil
		}
		changed, reason := g.changed, g.reason
		g.mu.Unlock()
		if timer == nil {
			timer = time.NewTimer(g.timeout)
			defer timer.Stop()
			defer g.enqueue()()
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return mtm.GID{}, whyEnded(ctx)
		case <-timer.C:
			if reason == nil {
				reason = &mtm.Error{Code: "53400", Msg: "too many transactions are waiting to commit",
					Hint: "Raise max_prepared_transactions on every node, or see \"mtmctl status\" for a slow node."}
			}
			return mtm.GID{}, reason
		}
	}
}

// Announce implements gateway.Commits.
func (g *gate) Announce(gid mtm.GID) {
	if announce := g.announce.Load(); announce != nil {
		(*announce)(gid, true)
	}
}

// Prepared implements gateway.Commits.
func (g *gate) Prepared(gid mtm.GID, err *mtm.Error, unknown bool) {
	expect := g.expect.Load()
	if err != nil || unknown {
		expect = nil
	} else if order := g.uncaptured(gid); order != nil {
		expect = nil
		(*g.ordered.Load())(gid, *order)
	}
	if announce := g.announce.Load(); announce != nil && err != nil && !unknown {
		(*announce)(gid, false)
	}
	g.ended(coordinator.Prepared{GID: gid, Err: err, Unknown: unknown}, expect)
}

// ended tells the brain how a session has ended what it was permitted.
func (g *gate) ended(ev coordinator.Prepared, expect *func(mtm.GID)) {
	gid := ev.GID
	fault.Point("prepare-answered")
	g.mu.Lock()
	g.preparing--
	if c := g.waiting[gid]; c != nil {
		c.last = c.began
		g.endPhase(c, "prepare")
		c.prepared = c.last
	}
	if expect != nil {
		(*expect)(gid)
	}
	if ev.Err != nil || ev.Unknown {
		delete(g.waiting, gid)
	}
	g.post(ev)
	g.closedIfIdle()
	g.mu.Unlock()
}

// Wait implements gateway.Commits. It is called once for each transaction that was prepared, soon or late.
func (g *gate) Wait(ctx context.Context, gid mtm.GID) *mtm.Error {
	g.mu.Lock()
	c := g.waiting[gid]
	g.mu.Unlock()
	defer func() {
		g.mu.Lock()
		delete(g.waiting, gid)
		g.mu.Unlock()
	}()
	if c == nil {
		return mtm.Unknown(gid, "No session is waiting for it.")
	}
	timer := time.NewTimer(g.resolve)
	defer timer.Stop()
	for {
		select {
		case err := <-c.done:
			if g.metrics.Committed(c.database, c.began, err); err == nil {
				g.tellSlow(gid, c)
			}
			return g.nameTable(c, err)
		case <-ctx.Done():
			return mtm.Unknown(gid, "The session ended first.")
		case <-timer.C:
			if !g.lease.held() {
				return mtm.Unknown(gid, "No quorum answered within resolve_timeout. It waits for "+g.waitsFor(c)+".")
			}
			g.log.Warn("a commit is still waiting", "gid", gid.String(), "for", g.waitsFor(c), "since", time.Since(c.began).Round(time.Second))
			timer.Reset(g.resolve) // the cluster works, and a large transaction takes its time
		}
	}
}

// mark ends a phase of an own transaction, if somebody waits for it.
func (g *gate) mark(gid mtm.GID, phase string) {
	if gid.Origin != g.id {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.eachCommit(gid, func(c *commit) {
		if c.reached = phase; !c.last.IsZero() {
			g.endPhase(c, phase)
		}
	})
}

// endPhase ends a phase of c that began with the end of the last one; mu is held.
func (g *gate) endPhase(c *commit, phase string) {
	now := time.Now()
	g.metrics.Phase(phase, now.Sub(c.last))
	c.end(phase, now.Sub(c.last))
	c.last = now
}

// heard notes whose word about an own transaction has come.
func (g *gate) heard(gid mtm.GID, from mtm.NodeID) {
	if gid.Origin != g.id {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.eachCommit(gid, func(c *commit) { c.from = from })
}

// tellSlow logs a commit that took long, and what took so long.
func (g *gate) tellSlow(gid mtm.GID, c *commit) {
	total := time.Since(c.asked)
	if g.slow == 0 || total < g.slow {
		return
	}
	g.mu.Lock()
	spans := c.spans
	g.mu.Unlock()
	attrs := []any{"gid", gid.String(), "took", total.Round(time.Millisecond)}
	for _, s := range spans {
		text := s.took.Round(time.Millisecond).String()
		if s.from != 0 {
			text += fmt.Sprintf(" (node %d)", s.from)
		}
		attrs = append(attrs, s.phase, text)
	}
	g.log.Info("slow commit", attrs...)
}

// Cancel implements gateway.Commits.
func (g *gate) Cancel(gid mtm.GID) { g.post(coordinator.Cancelled{GID: gid}) }

// reply carries out coordinator.Reply.
func (g *gate) reply(r coordinator.Reply) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if c := g.waiting[r.GID]; c != nil {
		c.done <- g.large.lostTo(r.Err, r.LostTo)
	}
}

// release carries out coordinator.Release.
func (g *gate) release() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inFlight--
	g.wake()
}

// still keeps new transactions waiting until release is called, or limit has passed, and returns when none of this node's is under way.
// release reports whether it was kept so until then.
func (g *gate) still(ctx context.Context, limit time.Duration) (release func() bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	g.mu.Lock()
	g.stopped++
	g.mu.Unlock()
	ended := false // under g.mu
	end := func() bool {
		g.mu.Lock()
		defer g.mu.Unlock()
		if ended {
			return false
		}
		ended = true
		g.stopped--
		g.wake()
		return true
	}
	for {
		g.mu.Lock()
		idle, changed := g.inFlight == 0, g.changed
		g.mu.Unlock()
		if idle {
			timer := time.AfterFunc(limit, func() { end() })
			return func() bool { timer.Stop(); return end() }, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			end()
			return nil, fmt.Errorf("transactions were still in progress after %v", limit)
		}
	}
}
