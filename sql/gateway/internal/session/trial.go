package session

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// trial runs one statement of an open block that may have to be undone and repeated, such as a SELECT FOR UPDATE that locks a row which another node
// has locked. The client sees only the response of the accepted run, or one error. After an error, the block is aborted as usual.
//
//	run → ran → judge → accept
//	 ↑     ↓      ↓
//	 └─── again ←─┘          any error → fail
type trial struct {
	s    *Session
	of   plan.Trial
	plan *plan.Plan
	runs *message // the Query or Execute that runs the statement
	bind *message // the Bind that recreates the Execute's portal, or nil if it is not available
	next func()

	undo    undo
	opening plan.Step // the block's BEGIN, which is sent again after a ROLLBACK to repeat its first statement
	phase   trialPhase
	running bool // PostgreSQL has not answered all of the current run
	// last is true if the statement cannot be undone and repeated after a conflict with another node's row locks, for example because the client
	// already has some of its rows.
	last bool
	// entered is true once the client's Parse and Bind, and any savepoint of the gateway's, have succeeded. Only an error after that comes from the
	// statement's execution, which may be undone and repeated after a row lock conflict.
	entered bool
	// needsSavepoint is true if a transaction's first statement, such as SELECT FOR UPDATE, failed without a savepoint. It is repeated under one in a
	// new transaction, so that the gateway can ask whether it locked rows that another node was changing, which may have caused the error.
	needsSavepoint bool
	// preemptedBy is the error with which the gateway cancelled the statement to free its row locks for a remote transaction, or nil. A statement
	// that fails with it is repeated if possible.
	preemptedBy *mtm.Error
	// retreats counts how often the statement was cancelled and undone to release its row locks for a remote transaction. The pause before it is
	// repeated grows with the count.
	retreats int

	reported map[string][]byte // the last ParameterStatus of each setting that a run has changed
}

// undo says how a statement's run is undone so that it can be repeated: not at all, by restarting the transaction, or by a savepoint.
type undo uint8

const (
	never undo = iota
	// byRestart undoes a transaction's first statement, so that it can be repeated, by ROLLBACK and a new BEGIN. That is cheaper than a savepoint: a
	// row that a subtransaction has locked gets a multixact when it is changed, and index scans then visit the row until it is pruned.
	byRestart
	bySavepoint
)

// trialPhase says whether a statement such as SELECT FOR UPDATE can still be undone and executed again. While it can, a remote transaction that needs
// one of its row locks does not make the whole transaction fail.
type trialPhase uint8

const (
	// settled means that the statement cannot be undone to release its row locks now, so a remote transaction that needs one of the session's locks
	// aborts the whole transaction.
	settled trialPhase = iota
	// tentative means that the statement is running, and would be undone and repeated after a conflict with a remote transaction.
	tentative
	// judged means that the statement has been executed, and the gateway is checking whether another node has locked one of the same rows, or is
	// undoing the statement for that reason.
	judged
)

// firstRetreat and longestRetreat bound the backoff before a statement that was cancelled for a remote transaction runs again. During the pause,
// its transaction can win or lose conflicts like any other.
const firstRetreat, longestRetreat = 2 * time.Millisecond, 100 * time.Millisecond

// try runs the statement of messages[at], whose plan is p, so that it can be undone and repeated if it locks a row that another node has locked. The
// caller must ensure that no earlier statement of the client can still fail; this one's Parse and Bind, and the gateway's SQL, may be unanswered.
// next is called when PostgreSQL has answered everything, with Session.result set as for any other statement.
func (s *Session) try(p *plan.Plan, messages []message, at int, next func()) {
	if s.willSkip() {
		s.sync(backend.Exposed, next)
		return
	}
	s.pg.Enclose()
	t := &trial{s: s, of: p.Trial, plan: p, runs: &messages[at], bind: s.bindOf(messages, at), opening: s.history.opening, next: next}
	switch {
	case t.runs.typ == 'E' && t.bind == nil || !p.Repeats():
		t.undo, t.last = never, true
	case t.opening.Text != "" && len(p.Before) == 0 && !s.names.hasPortalBut(t.runs):
		t.undo = byRestart
	default:
		t.save()
	}
	s.trial = t
	// A portal's locks belong to the subtransaction of its Bind. The savepoint releases them only if the portal is made again behind it.
	rebind := p.Restore != nil && t.undo == bySavepoint && t.bind != nil
	if rebind {
		s.pg.AddClosePortal(t.bind.name, backend.Gateway)
	}
	t.run(rebind)
}

// save sets the savepoint to which a run of the statement can be rolled back.
func (t *trial) save() {
	t.undo, t.entered, t.needsSavepoint = bySavepoint, false, false
	t.s.add(backend.Gateway, plan.BeginTrial.Noting(func(*plan.State, string) { t.entered = true }))
}

// hasPortalBut reports whether the transaction may have a portal of the client's beside the one that m runs. If so, the gateway must not restart the
// transaction to repeat m, since that would close the portal.
func (n names) hasPortalBut(m *message) bool {
	for name, p := range n.portals {
		if (m.typ != 'E' || name != m.name) && (p == nil || p.Kind != statement.Begin) {
			return true
		}
	}
	return false
}

// run sends a statement such as SELECT FOR UPDATE to PostgreSQL once, between queries that find out which rows it locks. If another node has locked
// one, the statement is undone and run again. rebind is true if an earlier execution has used up the portal, so the Bind is sent again.
func (t *trial) run(rebind bool) {
	s := t.s
	if s.result.done, t.running = false, true; !t.last {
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
	s, preemptedBy := t.s, t.preemptedBy
	t.running = false
	if t.last = t.last || s.out.Streamed(); t.last {
		t.phase = settled
	} else {
		t.phase = judged
	}
	if t.preemptedBy = nil; preemptedBy != nil && s.conflict.cause == preemptedBy {
		// The statement finished before the cancel request that was to free its row locks for a remote transaction. Forget that abort; if the remote
		// transaction is still blocked, the abort will be requested anew.
		s.conflict.cause = nil
	}
	switch e := s.result.err; {
	case e == nil:
		t.judge()
	case e == preemptedBy && t.entered && !t.last:
		t.retreats++
		t.again(mtm.Backoff(firstRetreat, longestRetreat, t.retreats))
	case s.result.done: // the client's statement succeeded, but the gateway's query after it failed
		s.out.Discard()
		t.fail(e)
	case t.entered && !t.last && dependsOnData(e) && !t.of.Sure():
		t.doubt(e)
	default:
		s.out.Accept()
		t.fail(e)
	}
}

// dependsOnData reports whether a statement might not have raised e if it had seen other versions of its rows.
func dependsOnData(e *mtm.Error) bool {
	return !slices.Contains([]string{"08", "0A", "25", "26", "34", "3F", "40", "42", "53", "54", "55", "57", "58", "XX"}, e.Code[:min(2, len(e.Code))])
}

// doubt handles a statement such as SELECT FOR UPDATE that failed with e, perhaps on outdated values of a row that another node was changing. It
// rolls back to the savepoint, and lets the check of the row locks choose between a retry and the error. A transaction's first statement has no
// savepoint, and is first repeated under one.
func (t *trial) doubt(e *mtm.Error) {
	if t.undo == byRestart {
		t.needsSavepoint = true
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

// call runs job, a blocking callback that checks or waits for the cluster-wide row locks of the client's statement. The job may run SQL, so call
// saves and restores Session.result. next receives the job's error, or that of a conflict that has aborted the transaction meanwhile.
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

// steps runs the gateway's own SQL statements, such as ROLLBACK TO SAVEPOINT, and passes their error to next. They would overwrite the result of the
// client's statement in Session.result, so that is saved and restored.
func (t *trial) steps(next func(*mtm.Error), steps ...plan.Step) {
	s, answer := t.s, t.s.result
	// A failed statement of the gateway's may have left its named portal open. Close it, or else the next Bind would fail as a duplicate.
	s.pg.AddFence(backend.Gateway)
	s.ask(func() {
		e := s.result.err
		s.result = answer
		next(e)
	}, steps...)
}

// accept ends the handling of a statement that might have had to be undone and repeated, such as SELECT FOR UPDATE. If e is nil, the client gets the
// buffered response of the last execution; otherwise the statement fails with e.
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

// report holds back a ParameterStatus that arrives during a statement such as SELECT FOR UPDATE, which the gateway may undo and repeat. When the
// statement is over, the client gets only the last value of each setting.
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

// again undoes the last run of the client's statement, which releases its row locks, and runs the statement again after the given pause.
func (t *trial) again(pause time.Duration) {
	s := t.s
	s.out.Discard()
	repeat := t.repeat
	if s.turn.entered {
		repeat = t.retakeTurn
	}
	undone := func(e *mtm.Error) {
		if t.phase, s.history.retreated = settled, s.env.Now(); e != nil {
			t.fail(e)
			return
		}
		s.call(Pause{For: pause}, func(Result) { t.call(t.of.Prepare, repeat) })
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

// restart undoes the transaction's first statement, which releases its row locks for a conflicting remote transaction, by rolling back and sending
// the same BEGIN again.
func (t *trial) restart(next func()) {
	s := t.s
	block, answer := s.plan.Block, s.result
	s.rollback(func() {
		s.askUntil(t.opening, func() bool { return s.plan.Status == plan.InBlock }, func() {
			s.plan.Block, s.result = block, answer
			next()
		})
	})
}

// retakeTurn precedes a further run. A restart has given up the turn, which the lock's holder may need, and a wait may have.
func (t *trial) retakeTurn(e *mtm.Error) {
	s, catch := t.s, t.s.result.catch
	var plans []plan.Plan
	if s.collides(t.plan) {
		plans = []plan.Plan{*t.plan}
	}
	if e != nil || plans == nil && t.undo != byRestart {
		t.repeat(e)
		return
	}
	s.takeTurn(plans, atOnce, func(e *mtm.Error) {
		s.result.catch = catch
		t.repeat(e)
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
	if s.result = (result{catch: s.result.catch}); t.needsSavepoint {
		t.save()
	}
	t.run(t.bind != nil)
}

// fail makes the client's statement fail with e, without repeating it. It raises e outside the savepoint that the gateway set for undoing the
// statement, so that PostgreSQL releases the same locks as for a plain error of the statement.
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

// absorbs reports whether the remote transaction by, which needs a lock, can be served by undoing only the current statement, such as a SELECT FOR
// UPDATE whose result the client has not seen. Each call while by stays blocked cancels anew, because a cancel request between two statements is
// lost.
func (t *trial) absorbs(by Winner) bool {
	if t == nil || t.phase == settled || by.GID.IsZero() {
		return false
	}
	t.s.Preempt(by.Cause)
	return true
}

// Preempt cancels the current run of a statement that has a plan.Trial, if there is such a run. The statement is repeated if it can be, and
// otherwise fails with cause.
func (s *Session) Preempt(cause *mtm.Error) {
	t, c := s.trial, &s.conflict
	if s.calling != nil && s.calling.inner == nil && c.cause == nil {
		s.Fail(cause)
	} else if t != nil && t.running && s.result.err == nil && (c.cause == nil || c.cause == t.preemptedBy) {
		t.preemptedBy = cmp.Or(t.preemptedBy, cause)
		c.cause = t.preemptedBy
		s.cancel.send()
	}
}
