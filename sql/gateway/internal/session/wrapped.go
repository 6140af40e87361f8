package session

import (
	"strings"
	"time"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/reply"
	"mtm/sql/gateway/internal/wire"
)

// wrapped runs an autocommit request in a transaction block that the gateway opens and commits. While the whole response is held back, the request
// can be retried after a conflict. A retry first waits for the transaction that won, then for the node's turn, and
// checks that the node may still run the request (admit):
//
//	start → try → ran → committed → finish
//	         ↑     ↓        ↓
//	         │   failed → again? → finish
//	         └─ wait for the winner, turn, admit ──┘
type wrapped struct {
	s          *Session
	attempt    plan.Attempt
	began      time.Time
	sentBefore bool // an earlier attempt was sent, so the statements that it prepared must be closed before a retry
	opened     bool // the gateway's BEGIN has succeeded, so the client's statements may have run, which can forbid a retry
	bare       bool // the attempt begins without a BEGIN, so that a procedure can commit
	repeated   bool // the request has been retried, for whatever reason
	retries    int  // the number of retries after conflicts, which alone count against Config.Retries
	// waits counts the retries that followed a wait for the conflicting transaction to end. They do not count against the limit Config.Retries.
	waits   int
	awaited awaitedWinner
}

// startWrapped runs the current request, which has not been sent yet, in a transaction block of the gateway's.
func startWrapped(s *Session) {
	s.out.Hold(reply.Complete)
	(&wrapped{s: s}).start()
}

func (w *wrapped) start() {
	s, r := w.s, &w.s.request
	s.env.Count(Wrapped)
	w.takeTurn(func(e *mtm.Error) {
		if e == nil && s.needsSteps() && len(r.plans) > 1 && !w.sentBefore {
			s.out.Hold(reply.None)
			newScript(s).start()
			return
		}
		w.began, w.attempt = s.env.Now(), s.plan.FirstAttempt(r.plans, r.repeatable())
		w.try(e)
	})
}

// takeTurn precedes each attempt. It must come before the permit, for which a change of generation waits.
func (w *wrapped) takeTurn(next func(*mtm.Error)) {
	switch s := w.s; {
	case s.end.cause != nil:
		s.then(closer{s}.lost)
	case s.cancel.byClient:
		next(errCanceled)
	case s.anyCollides(s.request.plans):
		s.takeTurn(s.request.plans, atOnce, next)
	default:
		next(nil)
	}
}

// try runs one attempt of the request or, if refusal is not nil, answers with that error.
func (w *wrapped) try(refusal *mtm.Error) {
	s := w.s
	switch {
	case refusal != nil:
		s.out.DropResults()
		s.tell(refusal)
		s.finish()
	case w.attempt.AtOnce:
		s.call(Inspect{}, func(r Result) {
			if r.Outdated != nil {
				w.try(r.Outdated)
				return
			}
			s.distribute(&distribution{Request: w.request(), inspected: r, statement: w.send, next: w.committedAtOnce})
		})
	default:
		s.unguard(s.request.messages, func(bare bool, e *mtm.Error) {
			if w.bare = bare; e != nil {
				w.try(e)
			} else {
				w.send(func() { s.sync(backend.Gateway, w.ran) })
			}
		})
	}
}

func (w *wrapped) request() plan.Request { return plan.Request{Age: uint64(w.began.UnixMicro())} }

// send queues BEGIN and the request. It holds back the Close messages at the end of a batch, because a retry still needs what they close.
func (w *wrapped) send(next func()) {
	s, r := w.s, &w.s.request
	s.out.Drop()
	if s.out.Hold(reply.Complete); w.attempt.Once && r.replaces() {
		// The request uses a prepared statement and then closes or redefines it, so it cannot be retried after a conflict. Pass its response to the
		// client as it arrives, instead of holding it back.
		s.out.Hold(reply.None)
	}
	s.result, s.conflict.cause, s.conflict.rollbackDue = result{catch: true}, nil, false
	s.plan.ReadOnly.Undo()
	s.plan.Block.Temporary = s.plan.Block.Temporary || w.attempt.Hold
	for _, m := range r.messages {
		// On a retry of the request, close the statements that its earlier Parse messages created, or those would fail as duplicates. Do that before
		// BEGIN: a cancel request could make the BEGIN fail, and PostgreSQL would skip the messages after it.
		if w.sentBefore && s.names.madeBy(m) {
			s.pg.AddClose(m.name, backend.Gateway)
		}
	}
	w.sentBefore, s.plan.Lingered = true, false
	s.plan.Observe(plan.Event{Kind: plan.NoSnapshot})
	s.history.opening = s.plan.BeginStep()
	if w.opened = w.bare; w.bare {
		s.beginBare()
	} else {
		s.add(backend.Gateway, s.history.opening.Noting(func(*plan.State, string) { w.opened = true }))
	}
	for i, st := range r.stmts {
		s.plan.Plan(&r.plans[i], st, plan.Wrapping, false)
	}
	w.attempt.Once = w.attempt.Once || !s.plan.Repeatable(r.plans, nil) // the catalog may have changed since the first attempt was chosen
	s.sendRequest(r.messages[:r.closesFrom()], w.attempt.Steps(r.stmts[0]), next)
}

func (w *wrapped) ran() {
	if answer := w.s.result; answer.err != nil {
		w.s.rollback(func() { w.failed(answer, false) })
		return
	}
	w.s.commitBlock(commit{Request: w.request(), next: w.committed})
}

// committedAtOnce handles the outcome of an autocommit statement that was sent together with its PREPARE TRANSACTION. An error may come from either,
// and leaves a failed block to roll back.
func (w *wrapped) committedAtOnce(o outcome) {
	if o.answer.err == nil {
		w.committed(o)
		return
	}
	w.s.rollback(func() { w.failed(o.answer, o.answer.done) })
}

func (w *wrapped) committed(o outcome) {
	if o.held && plan.IsDML(w.s.request.plans) {
		// PostgreSQL could not prepare this transaction, perhaps because a trigger ran NOTIFY. Expect the same next time, and do not try to save a
		// round trip by sending PREPARE TRANSACTION together with the statement.
		w.s.request.stmts[0].MarkSlow()
	}
	if o.err == nil || !w.again(o.err, true) {
		w.end(o.err)
	}
}

// failed retries the request after an error from PostgreSQL, or else reports the error. atCommit is true if PREPARE TRANSACTION raised it.
func (w *wrapped) failed(answer result, atCommit bool) {
	s, e, msg, alone := w.s, answer.err, answer.raw, len(w.s.request.stmts) == 1
	switch {
	case w.again(e, atCommit):
		return
	case atCommit && !answer.shown && fromPostgreSQL(e):
		w.end(e)
		return
	case answer.done && alone:
		// The client's only statement succeeded, but the gateway's own SQL after it failed, so its results must not reach the client.
		s.out.DropResults()
	}
	switch {
	case answer.shown:
		msg = nil
	case e == errSlow && s.cancel.byClient: // the client's own cancel request arrived while the gateway's was in flight
		msg = wire.AppendError(nil, 'E', "ERROR", errCanceled)
	default:
		msg = withoutBlock(msg, e.Code, alone)
	}
	s.out.Hold(reply.None)
	s.out.Add(msg)
	s.finish()
}

// withoutBlock rewrites an error that is caused by the gateway's transaction block, so that it makes sense to a client that opened no block.
func withoutBlock(msg []byte, code string, alone bool) []byte {
	field := func(code byte) string { return wire.Field(msg[5:], code) }
	switch {
	case code == "25001" && alone && field('W') != "":
		return wire.SetField(msg, 'M', strings.Replace(field('M'), " cannot run inside a transaction block", " cannot be executed from a function", 1))
	case code == "2D000" && field('D') == "" && field('H') == "":
		msg = wire.SetField(msg, 'D', "In a cluster, COMMIT and ROLLBACK inside of CALL or DO work only in PL/pgSQL, and only in code that mtm could copy when the call began.")
		return wire.SetField(msg, 'H', "See docs/functions.md#procedures-that-commit, or call the procedure once per transaction.")
	}
	return msg
}

// end answers a request whose statements have run; e is the error of its commit, or nil. The client's trailing Close messages were not sent to
// PostgreSQL, since a retry needs what they close. They are acknowledged without waiting: they cannot fail, and the portals are closed already.
func (w *wrapped) end(e *mtm.Error) {
	s, r := w.s, &w.s.request
	if e == nil || fromPostgreSQL(e) {
		for _, m := range r.messages[r.closesFrom():] {
			if s.out.Add([]byte{'3', 0, 0, 0, 4}); m.traits&backend.OfStatement != 0 && s.end.cause == nil {
				s.pg.AddClose(m.name, backend.Gateway)
				delete(s.names.statements, m.name)
			}
		}
	}
	if e != nil {
		s.tellCommitFailed(e)
	}
	// Let the buffered response go to the client now, without waiting for PostgreSQL to answer the Close messages that were queued above.
	s.out.Hold(reply.None)
	s.finish()
}

// maxWaitPause bounds, in milliseconds, a pause that grows each time an autocommit request is retried after the end of a conflicting transaction.
// Such retries are not limited in number, and would spin if those transactions always ended at once.
const maxWaitPause = 100

// again starts a retry of the request, which has failed with e, if one is possible and useful. It reports whether it did.
func (w *wrapped) again(e *mtm.Error, atCommit bool) bool {
	s, n, slow := w.s, w.retries, w.s.cancel.slow
	if s.cancel.slow = false; s.cancel.byClient || s.end.clientUnwritable || s.end.cause != nil || !s.out.Intact() || !w.repeatable(e) {
		return false
	}
	switch {
	case e == errSlow && slow:
		s.env.Count(Slow)
		s.request.stmts[0].MarkSlow()
		s.then(w.repeat)
	case e.Code == codeNoStatement && s.pg.Forgotten() && !w.repeated: // a DEALLOCATE removed the gateway's own prepared statements
		s.then(w.repeat)
	case mtm.SafeToRetry(e) && n < s.retries:
		s.env.Count(Retried)
		w.retries++
		pause := Pause{Refill: e == ErrShort}
		if !pause.Refill {
			pause.For = time.Duration(n*n+min(w.waits*w.waits, maxWaitPause)) * time.Millisecond
		}
		s.call(pause, func(Result) { w.awaitWinner(e) })
	case atCommit && w.attempt.Fallback(&s.request.stmts[0], e):
		s.then(w.repeat)
	default:
		return false
	}
	w.attempt.AtOnce, w.repeated = false, true
	return true
}

// repeatable reports whether the request can be retried after the error e. Even one with effects that survive a rollback can, if the gateway's
// BEGIN failed, so that nothing ran.
func (w *wrapped) repeatable(e *mtm.Error) bool {
	s, r := w.s, &w.s.request
	if !w.attempt.Once && !s.plan.Lingered {
		return true
	}
	return r.repeatable() && (!w.opened || e == plan.ErrOwnBounds && !s.plan.Lingered && s.plan.Repeatable(r.plans, e))
}

// awaitWinner waits for the end of the long-running transaction that beat the request, if the error lost names one, and then retries.
func (w *wrapped) awaitWinner(lost *mtm.Error) {
	s := w.s
	if lost.Winner == nil {
		w.repeat()
		return
	}
	now := s.env.Now()
	s.call(AwaitWinner{Lost: lost, Waited: w.awaited.begin(*lost.Winner, now), Passed: now.Sub(w.began)}, func(r Result) {
		if s.conflict.since > 0 {
			// The older transaction wins a conflict, and a retry keeps its first attempt's age only if it comes within retryWithin of the loss. Do
			// not count the time just spent waiting for the winner to end.
			s.conflict.lostAt = s.env.Now()
		}
		if r.Err != nil {
			w.try(r.Err)
			return
		}
		if r.OK {
			w.retries, w.waits = w.retries-1, w.waits+1
		}
		w.repeat()
	})
}

func (w *wrapped) repeat() {
	s := w.s
	w.restore(func(e *mtm.Error) {
		if e != nil {
			w.try(e)
			return
		}
		w.takeTurn(func(e *mtm.Error) {
			if e != nil {
				w.try(e)
				return
			}
			s.admit(s.admission(s.request.stmts, plan.Outside), w.try)
		})
	})
}

// restore undoes what the rollback has left of the last attempt.
func (w *wrapped) restore(next func(*mtm.Error)) {
	if plans := w.s.request.plans; w.opened && len(plans) == 1 && plans[0].Restore != nil {
		w.s.call(Run{plans[0].Restore}, func(r Result) { next(r.Err) })
	} else {
		next(nil)
	}
}

// awaitedWinner is the conflicting transaction that a request last waited for. Consecutive waits for the same one count as a single wait against
// lock_timeout.
type awaitedWinner struct {
	winner mtm.Winner
	since  time.Time
}

// begin records that the request starts to wait for the conflicting transaction winner. It returns how long ago the request first waited for that
// same transaction, which counts against lock_timeout.
func (a *awaitedWinner) begin(winner mtm.Winner, now time.Time) time.Duration {
	if winner.Advisory {
		winner.Began = 0 // an advisory lock outlasts its holder's transactions, so ignore which one is running
	}
	if a.since.IsZero() || a.winner != winner {
		*a = awaitedWinner{winner, now}
	}
	return now.Sub(a.since)
}
