package engine

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"mtm/coordinator"
	"mtm/coordinator/journal"
	"mtm/daemon/fault"
	"mtm/daemon/metrics"
	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
	"mtm/internal/process/retry"
)

// hands are the drivers, as the loop sees them. None of the calls may block for long.
type hands struct {
	send  func(mtm.Message)               // the queue to the peers
	act   func(coordinator.Action)        // logrep, the gate and the spill files
	reply func(coordinator.Reply)         // the gate
	mark  func(gid mtm.GID, phase string) // the end of a phase of an own transaction
	heard func(mtm.GID, mtm.NodeID)       // whose word about it has come
}

// loop owns the brain. One goroutine steps it; a second carries out what it says, in Ready's order, so that the brain
// goes on thinking while the disk syncs, and one sync serves all that was decided meanwhile.
type loop struct {
	node     *coordinator.Node
	mail     *mailbox
	journal  *journal.Journal
	hands    hands
	metrics  *metrics.Metrics
	log      *slog.Logger
	clock    clock
	checks   checks
	readers  *readers
	lease    func(end uint64)                            // told after each batch of events: Status.LeaseEnd
	status   func(coordinator.Status)                    // told when it changed
	counted  func(coordinator.Status)                    // told instead when only the unfinished transactions have
	shown    func(coordinator.Status) coordinator.Status // makes the status that is told of the core's
	ready    chan coordinator.Ready
	applying map[mtm.GID]time.Time // when the Apply of a transaction was started
	queued   atomic.Int64          // Readys that carryOut has not carried yet
	records  atomic.Int64          // written since the last checkpoint
	due      atomic.Int64          // so many make the next one due
	ticked   uint64                // when the brain was told the time last
	unsaid   atomic.Int64          // records of generations that are queued, and not durable yet; and leavingBeats
	marking  atomic.Bool           // a checkpoint is on its way
	extra    []mtm.Record          // the checkpoint, to go after what Ready holds
	answers  []coordinator.Action  // to questions, to go after what Ready holds
	behind   []caughtAsk           // questions that wait for this node

	written   chan uint64                         // capacity 1: the first record of the checkpoint, once it is durable
	awaitNote func(context.Context, uint64) error // Config.AwaitNote
}

const (
	tickEvery       = 10 * time.Millisecond
	tickSoon        = 2 * time.Millisecond // while an election is under way
	lookEvery       = 10                   // milliseconds, about: the status is looked at
	lookShare       = 20                   // times what that took pass before the next look
	lookMax         = 200                  // milliseconds, at most: the process may have stood still
	freshFor        = 5                    // milliseconds: the brain is told the time before a batch of events, if it was told it longer ago
	checkpointEvery = 30_000               // records, at least: a restart reads them
	checkpointShare = 4                    // or so many times what the last one took
	checkpointBytes = 1 << 30              // or, however few records it takes, so much that the journal cannot give up before
)

// newLoop makes a loop whose brain counts time by c from its first tick on.
func newLoop(node *coordinator.Node, mail *mailbox, j *journal.Journal, h hands, m *metrics.Metrics, log *slog.Logger, c clock) *loop {
	l := &loop{
		node: node, mail: mail, journal: j, hands: h, metrics: m, log: log, clock: c, readers: &readers{lease: newLease(c, 0)},
		lease: func(uint64) {}, status: func(coordinator.Status) {}, counted: func(coordinator.Status) {},
		shown:    func(s coordinator.Status) coordinator.Status { return s },
		ready:    make(chan coordinator.Ready, 1024),
		applying: map[mtm.GID]time.Time{},
		written:  make(chan uint64, 1), awaitNote: func(context.Context, uint64) error { return nil },
	}
	l.due.Store(checkpointEvery)
	l.records.Store(int64(j.Last() + 1 - j.ReplayFrom()))
	return l
}

// Run steps the brain until ctx ends or the journal fails.
func (l *loop) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return l.think(ctx) })
	g.Go(func() error { return l.carryOut(ctx) })
	g.Go(func() error { return l.shorten(ctx) })
	return g.Wait()
}

func (l *loop) think(ctx context.Context) error {
	var spare []coordinator.Event
	var last coordinator.Status
	if err := l.hand(ctx); err != nil { // what Start left
		return err
	}
	ticker := time.NewTimer(tickEvery)
	defer ticker.Stop()
	period, looked, lookAt := tickEvery, uint64(0), uint64(0)
	for first := true; ; first = false {
		events, ticked, err := l.mail.take(ctx, ticker.C, spare)
		if err != nil {
			return err
		}
		age := uint64(freshFor)
		if ticked {
			age = 0
		}
		// The time comes first: after a pause of the process, what was promised before it may be over.
		now := l.clock.now()
		l.tell(now, age)
		changed := first || ticked || now >= looked+lookEvery // while events never run out there is no tick
		for _, ev := range events {
			if t, ok := ev.(coordinator.Tick); ok {
				changed = l.tell(t.Now, 0) || changed
				continue
			}
			if q, ok := ev.(outcomeQuestion); ok {
				l.answers = append(l.answers, q.ask(l.node))
				continue
			}
			if q, ok := ev.(surveyQuestion); ok {
				l.answers = append(l.answers, q.ask(l.node))
				continue
			}
			if q, ok := ev.(lockQuestion); ok {
				q.ask(l.node)
				continue
			}
			if ask, ok := ev.(haveAsk); ok {
				ask.answer <- haveAnswer{l.node.Status(), l.node.Have()}
				continue
			}
			if ask, ok := ev.(caughtAsk); ok {
				l.behind = append(l.behind, ask)
				continue
			}
			changed = l.step(ev) || changed
		}
		if rest := l.rest(); rest > 0 {
			period = 0
			ticker.Reset(duration(rest))
		} else if wanted := tickPeriod(l.node.Electing()); ticked || wanted != period {
			period = wanted
			ticker.Reset(retry.Until(period))
		}
		l.checks.afterBatch(l.node)
		l.tellCaught()
		l.readers.follow(l.node, now)
		l.lease(l.node.LeaseEnd())
		l.checkpoint()
		if err := l.hand(ctx); err != nil {
			return err
		}
		if !ticked {
			clear(events)
			spare = events
		}
		if changed && now >= lookAt {
			looked = now
			began := time.Now()
			s := l.shown(l.node.Status())
			lookAt = now + min(millis(lookShare*time.Since(began)), lookMax)
			if first || !SameStatus(s, last) {
				last = s
				l.status(s)
			} else if s.InFlight != last.InFlight || s.Undecided != last.Undecided || s.CountsOn != last.CountsOn || !samePace(s, last) {
				last = s
				l.counted(last)
			}
		}
	}
}

// rest is for how many milliseconds the brain needs no tick. A node with readers does not rest, so that their lease is renewed early.
func (l *loop) rest() uint64 {
	if l.readers.present() {
		return 0
	}
	return l.node.Rest()
}

func tickPeriod(electing bool) time.Duration {
	if electing {
		return tickSoon
	}
	return tickEvery
}

// tellCaught answers those who wait for this node to have what another had, and forgets those who wait no more.
func (l *loop) tellCaught() {
	l.behind = slices.DeleteFunc(l.behind, func(ask caughtAsk) bool {
		select {
		case <-ask.gone:
			return true
		default:
		}
		if l.node.Behind(ask.at.Gen, ask.at.Have) {
			return false
		}
		close(ask.caught)
		return true
	})
}

// tell gives the brain the time, if it was told one that is older by more than age milliseconds.
func (l *loop) tell(now, age uint64) bool {
	if now <= l.ticked+age {
		return false
	}
	l.ticked = now
	l.node.Step(coordinator.Tick{Now: now})
	return true
}

// step hands one event to the brain; it reports whether the event may change the status.
func (l *loop) step(ev coordinator.Event) bool {
	if a, ok := ev.(coordinator.Applied); ok && a.NoReaders && !l.readers.exclude() {
		ev = coordinator.Applied{GID: a.GID}
	}
	l.node.Step(ev)
	switch ev := ev.(type) {
	case coordinator.PeerUp:
		l.log.Info("peer is up", logkey.Node, ev.Node)
		return true
	case coordinator.PeerDown:
		l.log.Warn("peer is unreachable", logkey.Node, ev.Node)
		return true
	case coordinator.SlotLost, coordinator.Recaptured:
		return true
	case coordinator.Received:
		switch body := ev.Message.Body.(type) {
		case mtm.Vote:
			l.hands.heard(body.GID, ev.Message.From)
		case mtm.Accepted:
			l.hands.heard(body.GID, ev.Message.From)
		case mtm.Finished:
			l.hands.heard(body.GID, ev.Message.From)
		}
	case coordinator.Captured:
		fault.Point("captured")
		l.hands.mark(ev.GID, "capture")
	case coordinator.Applied:
		if began, ok := l.applying[ev.GID]; ok {
			delete(l.applying, ev.GID)
			l.metrics.Phase("apply", time.Since(began))
		}
	case coordinator.Finished:
		l.hands.mark(ev.GID, "commit_here")
	}
	return false
}

// checkpoint lets the journal be short: what still matters is written again. Only between two batches of events: it goes
// after all that the brain has to persist, so it must know of all of that, or replay would forget it.
func (l *loop) checkpoint() {
	if !l.marking.Load() && (l.records.Load() >= l.due.Load() || l.journal.Grown() >= checkpointBytes) && l.node.MayCheckpoint() { // in this order: shorten clears the flag last
		l.marking.Store(true)
		l.extra = l.node.Checkpoint()
	}
}

func SameStatus(a, b coordinator.Status) bool {
	return a.Status == b.Status && a.Connected == b.Connected && a.Generation == b.Generation && a.Online == b.Online &&
		a.Donor == b.Donor && a.Behind == b.Behind && a.Dropped == b.Dropped && a.Sealed == b.Sealed && a.Held == b.Held && a.Out == b.Out && a.Rests == b.Rests && a.NoSlot == b.NoSlot && a.Truncated == b.Truncated && slices.Equal(a.InDoubt, b.InDoubt)
}

func samePace(a, b coordinator.Status) bool {
	return a.Pace == b.Pace && a.Stall == b.Stall && a.Reach == b.Reach && a.Awaited == b.Awaited && a.Probe == b.Probe &&
		slices.Equal(a.Slow, b.Slow) && slices.Equal(a.Absent, b.Absent) && slices.Equal(a.Refusals, b.Refusals) && a.Overloaded == b.Overloaded && a.Slotless == b.Slotless &&
		a.NoLogin == b.NoLogin && a.LoginsSettled == b.LoginsSettled
}

// hand starts what may start at once, and queues the rest.
func (l *loop) hand(ctx context.Context) error {
	r := l.node.Ready()
	l.markPhases(r)
	r.Persist = append(r.Persist, l.extra...)
	r.Do = append(r.Do, l.answers...)
	l.extra, l.answers = nil, nil
	if r.Empty() {
		return nil
	}
	for _, m := range r.Forward {
		fault.Point("forward")
		failSend(m)
		l.hands.send(m)
	}
	for _, a := range r.Start {
		if apply, ok := a.(coordinator.Apply); ok {
			l.applying[apply.GID] = time.Now()
		}
		l.hands.act(a)
	}
	l.answer(r.Early)
	r.Send = l.sendBeats(r)
	r.Forward, r.Start, r.Early = nil, nil, nil
	if r.Empty() {
		return nil
	}
	if l.queued.Load() == 0 && !needsSync(r) {
		return l.carry([]coordinator.Ready{r}) // nobody is before it, and it need not wait for the disk
	}
	l.queued.Add(1)
	l.unsaid.Add(generationsOf(r) + leavingBeats(r))
	select {
	case l.ready <- r:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// sendBeats sends the heartbeats and their answers of r, and gives the rest: they do not wait for the disk. What an answer
// promises is kept by a restart too, without a record; a longer lease is cut short until that is durable. A heartbeat tells the sender's generation, so it waits when that
// is not durable yet.
func (l *loop) sendBeats(r coordinator.Ready) []mtm.Message {
	free := l.unsaid.Load() == 0 && generationsOf(r) == 0
	rest := r.Send[:0]
	for _, m := range r.Send {
		switch b := m.Body.(type) {
		case mtm.HeartbeatAck:
			if !free {
				m.Body = mtm.HeartbeatAck{Sent: b.Sent}
			}
			l.hands.send(m)
			continue
		case mtm.Heartbeat:
			if free {
				l.hands.send(m)
				continue
			}
		}
		rest = append(rest, m)
	}
	return rest
}

// generationsOf counts the records of generations that r has to persist.
func generationsOf(r coordinator.Ready) (n int64) {
	for _, rec := range r.Persist {
		if _, ok := rec.(mtm.RecGeneration); ok {
			n++
		}
	}
	return n
}

// leavingBeats counts the heartbeats of r that say that this node leaves. No later one may overtake them: a peer would believe the
// stale one, and campaign against a node that has returned.
func leavingBeats(r coordinator.Ready) (n int64) {
	for _, m := range r.Send {
		if b, ok := m.Body.(mtm.Heartbeat); ok && (b.Leave == mtm.Leaving || b.Leave == mtm.Left) {
			n++
		}
	}
	return n
}

func needsSync(r coordinator.Ready) bool {
	for _, rec := range r.Persist {
		if rec.Sync() {
			return true
		}
	}
	return false
}

// markPhases notes which phases of own commits this Ready ends.
func (l *loop) markPhases(r coordinator.Ready) {
	for _, rec := range r.Persist {
		switch rec := rec.(type) {
		case mtm.RecAccept:
			l.hands.mark(rec.GID, "votes")
		case mtm.RecDecide:
			l.hands.mark(rec.GID, "precommit")
		}
	}
	for _, replies := range [][]coordinator.Reply{r.Early, r.Reply} {
		for _, rep := range replies {
			l.hands.mark(rep.GID, "commit_peers")
		}
	}
}
