package session

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// trial runs one statement of an open block by its plan.Trial. The client sees the answer of the run that counts, or one error. After an
// error the block has failed as it would have without the trial.
//
//	run → ran → judge → accept
//	 ↑     ↓      ↓
//	 └─── again ←─┘          any error → fail
type trial struct {
	s    *Session
	of   plan.Trial
	text string   // of the statement
	runs *message // the Query or Execute
	bind *message // of the Execute; nil: that is not at hand
	next func()

	undo     undo
	opening  plan.Step // of the block
	phase    trialPhase
	last     bool       // this run cannot be repeated
	entered  bool       // the first run has begun: the client's Parse and Bind, and the savepoint, have succeeded
	doubted  bool       // a run has failed in a way that left no trace of its locks: the next gets a savepoint
	gaveWay  *mtm.Error // with which the run was cancelled for a remote transaction
	retreats int        // how often that has happened

	reported map[string][]byte // the last ParameterStatus of each setting that a run has changed
}

// undo says how a run is undone.
type undo uint8

const (
	never undo = iota
	// The block has run nothing else, and is begun anew. A row that a subtransaction has locked gets a multixact when it is changed,
	// and scans of its indexes then visit it until it is pruned.
	byRestart
	bySavepoint
)

// trialPhase says whether a run may hold locks that it would give up rather than fail.
type trialPhase uint8

const (
	settled   trialPhase = iota // none does
	tentative                   // it is running
	judged                      // it is over, and is being judged or undone
)

// The pauses of a statement that has given way. In them its transaction can lose, or win, as any other.
const firstRetreat, longestRetreat = 2 * time.Millisecond, 100 * time.Millisecond

// try runs messages[at], whose plan is p. Nothing but its own Parse and Bind, and steps, may still fail. next is entered when PostgreSQL
// has answered all, with Session.result as for any statement.
func (s *Session) try(p *plan.Plan, messages []message, at int, next func()) {
	if s.doomed() {
		s.sync(backend.Exposed, next)
		return
	}
	t := &trial{s: s, of: p.Trial, text: p.Source, runs: &messages[at], bind: s.bindOf(messages, at), opening: s.history.opening, next: next}
	switch {
	case t.runs.typ == 'E' && t.bind == nil || s.plan.RunsOnce(p.Statement):
		t.undo, t.last = never, true
	case t.opening.Text != "" && len(p.Before) == 0 && !s.names.hasPortalBut(t.runs):
		t.undo = byRestart
	default:
		t.save()
	}
	s.trial = t
	t.run(false)
}

// save sets the savepoint.
func (t *trial) save() {
	t.undo, t.entered, t.doubted = bySavepoint, false, false
	t.s.add(backend.Gateway, plan.BeginTrial.Noting(func(*plan.State, string) { t.entered = true }))
}

// hasPortalBut reports whether the block may have a portal that the client needs, beside the one that m runs.
func (n names) hasPortalBut(m *message) bool {
	for name, p := range n.portals {
		if (m.typ != 'E' || name != m.name) && (p == nil || p.Kind != statement.Begin) {
			return true
		}
	}
	return false
}

// run sends the statement. rebind: its portal is used up.
func (t *trial) run(rebind bool) {
	s := t.s
	if s.result.done = false; !t.last {
		t.phase = tentative
	}
	before, behind := t.of.Steps()
	s.add(backend.Gateway, before.Noting(func(state *plan.State, value string) {
		t.entered = true
		s.out.Stage(t.last || t.of.Sure())
		before.Note(state, value)
	}))
	if rebind {
		bind := *t.bind
		bind.owner = backend.Gateway
		sender{s}.send(&bind)
	}
	sender{s}.send(t.runs)
	s.add(backend.Gateway, behind)
	s.sync(backend.Gateway, t.ran)
}

func (t *trial) ran() {
	s, gaveWay := t.s, t.gaveWay
	if t.last = t.last || s.out.Streamed(); t.last {
		t.phase = settled
	} else {
		t.phase = judged
	}
	if t.gaveWay = nil; gaveWay != nil && s.conflict.cause == gaveWay { // the cancel request came too late; if need be, it comes again
		s.conflict.cause = nil
	}
	switch e := s.result.err; {
	case e == nil:
		t.judge()
	case e == gaveWay && t.entered && !t.last:
		t.retreats++
		t.again(mtm.Backoff(firstRetreat, longestRetreat, t.retreats))
	case s.result.done: // the step behind it has failed
		s.out.Discard()
		t.fail(e)
	case t.entered && !t.last && dependsOnData(e) && !t.of.Sure():
		t.doubt(e)
	default:
		s.out.Accept()
		t.fail(e)
	}
}

// dependsOnData reports whether other versions of its rows might have spared a statement that error.
func dependsOnData(e *mtm.Error) bool {
	return !slices.Contains([]string{"08", "0A", "25", "26", "34", "3F", "40", "42", "53", "54", "55", "57", "58", "XX"}, e.Code[:min(2, len(e.Code))])
}

// doubt has a run judged that has failed with e.
func (t *trial) doubt(e *mtm.Error) {
	if t.undo == byRestart {
		t.doubted = true
		t.again(0)
		return
	}
	verdict := func(other *mtm.Error) {
		if other == plan.ErrAgain {
			t.again(0)
			return
		}
		t.s.out.Accept()
		t.fail(cmp.Or(other, e))
	}
	_, behind := t.of.Steps()
	t.steps(func(other *mtm.Error) {
		if other != nil {
			verdict(other)
			return
		}
		t.call(func(ctx context.Context, c plan.Conn) *mtm.Error { return t.of.Judge(ctx, c, plan.Erring) }, verdict)
	}, plan.UndoTrial, behind)
}

func (t *trial) judge() {
	s, run := t.s, plan.Repeatable
	if t.last {
		run = plan.Last
	} else if s.out.Lost() {
		run = plan.Rehearsal
	}
	t.call(func(ctx context.Context, c plan.Conn) *mtm.Error { return t.of.Judge(ctx, c, run) }, func(e *mtm.Error) {
		switch {
		case e == plan.ErrAgain:
			t.again(0)
		case e == nil && run == plan.Rehearsal:
			t.last = true
			t.again(0)
		case e == nil && t.undo == bySavepoint:
			t.phase = settled
			t.steps(t.accept, plan.EndTrial)
		default:
			t.accept(e)
		}
	})
}

// call runs a job, and keeps the result of the statement from it.
func (t *trial) call(job plan.Job, next func(*mtm.Error)) {
	s, answer := t.s, t.s.result
	s.call(Run{job}, func(r Result) {
		s.result = answer
		if s.conflict.aborting() {
			r.Err = s.conflict.takeCause(s.micros(), s.env.Now())
		}
		next(r.Err)
	})
}

// steps runs them, and gives next their error.
func (t *trial) steps(next func(*mtm.Error), steps ...plan.Step) {
	s, answer := t.s, t.s.result
	s.pg.AddFence(backend.Gateway) // a step that has failed leaves its portal
	s.ask(func() {
		e := s.result.err
		s.result = answer
		next(e)
	}, steps...)
}

// accept gives the client the answer of the run, unless there is an error.
func (t *trial) accept(e *mtm.Error) {
	if e != nil {
		t.s.out.Discard()
		t.fail(e)
		return
	}
	t.s.out.Accept()
	t.end()
	t.s.then(t.next)
}

// report keeps a ParameterStatus until the end, since the run that has caused it may be undone.
func (t *trial) report(name string, msg []byte) {
	if t.reported == nil {
		t.reported = map[string][]byte{}
	}
	t.reported[name] = slices.Clone(msg)
}

func (t *trial) end() {
	t.s.trial = nil
	for _, name := range slices.Sorted(maps.Keys(t.reported)) {
		t.s.out.AddAside(t.reported[name])
	}
}

// again undoes the run, and begins the next after a pause.
func (t *trial) again(pause time.Duration) {
	s := t.s
	s.out.Discard()
	undone := func(e *mtm.Error) {
		if t.phase, s.history.retreated = settled, s.env.Now(); e != nil {
			t.fail(e)
			return
		}
		s.call(Pause{For: pause}, func(Result) { t.call(t.of.Prepare, t.repeat) })
	}
	if t.undo == byRestart {
		t.restart(func() { undone(nil) })
		return
	}
	if t.bind != nil {
		s.pg.AddClosePortal(t.bind.name, backend.Gateway)
	}
	t.steps(undone, plan.UndoTrial)
}

// restart replaces the block by one that has begun as it did.
func (t *trial) restart(next func()) {
	s := t.s
	block, answer := s.plan.Block, s.result
	s.rollback(func() {
		s.insist(t.opening, func() bool { return s.plan.Status == plan.InBlock }, func() {
			s.plan.Block, s.result = block, answer
			next()
		})
	})
}

func (t *trial) repeat(e *mtm.Error) {
	s := t.s
	if s.cancel.byClient {
		e = cmp.Or(e, errCanceled)
	}
	if e != nil {
		t.fail(e)
		return
	}
	if s.result = (result{catch: s.result.catch}); t.doubted {
		t.save()
	}
	t.run(t.bind != nil)
}

// fail raises e, outside of the savepoint: PostgreSQL then releases what it would for an error of the statement.
func (t *trial) fail(e *mtm.Error) {
	s := t.s
	raise := func(*mtm.Error) {
		s.call(Run{t.of.Abandon}, func(Result) {
			t.end()
			s.result = result{catch: s.result.catch}
			s.pg.AddError(e, backend.Client)
			s.sync(backend.Exposed, t.next)
		})
	}
	if t.phase = settled; t.entered && t.undo == bySavepoint {
		t.steps(raise, plan.UndoTrial, plan.EndTrial)
	} else {
		raise(nil)
	}
}

// absorbs reports whether the trial deals with an abort. A tentative run is cancelled, again each time: a request that comes between two
// statements is lost.
func (t *trial) absorbs(by Winner) bool {
	if t == nil || t.phase == settled || by.GID.IsZero() {
		return false
	}
	c := &t.s.conflict
	if t.phase == tentative && t.s.result.err == nil && (c.cause == nil || c.cause == t.gaveWay) {
		t.gaveWay = cmp.Or(t.gaveWay, by.Cause)
		c.cause = t.gaveWay
		t.s.cancel.send()
	}
	return true
}
