package session

import (
	"cmp"
	"slices"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/reply"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// script runs a client's request one statement at a time, because the gateway must act between them, as for BEGIN, COMMIT or DDL. Statements outside
// the client's transaction blocks run in a block that the gateway opens (plan.Implicit), like PostgreSQL's implicit transaction.
//
// The statements of a simple Query are sent one by one, each as its own Query, and each is waited for. Extended-protocol messages are pipelined, so
// the field where predicts whether they will run in the client's block, the gateway's, or none. Before a block begins or ends, confirm waits to see
// that no earlier message has failed. A pipeline may arrive in several parts, which share one script.
type script struct {
	s     *Session
	where plan.Place
	at    int       // the index of the next message
	plan  plan.Plan // the plan of the current statement
	age   uint64
	// lexing has the settings under which one server would have read all of a Query.
	lexing plan.Lexing

	// lagging is set if the node lacks commits of other nodes, and the wait for them has failed. The first message that may read gets this error.
	lagging *mtm.Error

	// noJoin is true once PostgreSQL has shown that this request's ENABLE or DISABLE TRIGGER statements must be replicated one by one, instead of
	// more cheaply as one, for example because a user's event trigger runs for each. It saves asking again.
	noJoin bool
	failed bool // the rest of the request is skipped
	// fresh is true until a statement runs in the block that the gateway has opened for the request. A pipeline's first statement may still be one
	// that PostgreSQL refuses in a block, such as CREATE INDEX CONCURRENTLY.
	fresh bool
	ended bool // a transaction has ended since restoreGuard, and may have turned default_transaction_read_only off
	// unconfirmed is true if messages were pipelined to PostgreSQL whose success is not known yet, so that an error may still arrive.
	unconfirmed bool
}

func newScript(s *Session) *script {
	r := &s.request
	r.script = &script{s: s, where: plan.PlaceOf(s.plan.Status)}
	if r.form == plan.Query {
		r.messages = r.messages[:0]
		for i := range r.stmts {
			r.messages = append(r.messages, message{typ: 'Q', from: i, to: i + 1})
		}
	}
	return r.script
}

func (sc *script) start() {
	s := sc.s
	sc.at, sc.age, sc.lexing = 0, s.micros(), s.plan.Settings.Lexing()
	if r := &s.request; r.form == plan.Query && len(r.stmts) > 1 {
		s.checkSyntax(sc.next)
	} else {
		sc.next()
	}
}

// next forwards the client's buffered messages, such as Parse and Bind, to PostgreSQL until one runs a statement, which the gateway must first plan.
func (sc *script) next() {
	s, r := sc.s, &sc.s.request
	for ; sc.at < len(r.messages); sc.at++ {
		if sc.failed = sc.failed || s.pg.Mode == backend.Skipping; sc.failed {
			break
		}
		switch m := &r.messages[sc.at]; {
		case sc.lagging != nil && m.mayRead():
			sc.reject(sc.lagging, m.prepared != nil && m.prepared.EndsBlock())
			return
		case sc.where == plan.Outside && sc.ended && r.form == plan.Batch:
			sc.restoreGuard()
			return
		case sc.where == plan.Outside && sc.needsBlock():
			sc.confirm(false, sc.openBlock)
			return
		case r.form == plan.Query && sc.where.Open() && !sc.noJoin && plan.Joinable(r.stmts[sc.at:]) > 1:
			sc.join()
			return
		case m.to > m.from:
			sc.statement(r.stmts[m.from])
			return
		case m.typ == 'B' && !m.prepared.EndsBlock() && s.plan.Status != plan.Failed && s.conflict.mustReport(m.prepared.Statement, s.plan.Status):
			// A conflict aborted the transaction while the client was idle, so report that at this Bind. A COMMIT gets the error at its Execute
			// instead, where the block is rolled back too.
			s.fail(s.conflict.takeUnreported(m.prepared.Statement, s.plan.Status))
			sc.failed = true
		case m.long || s.pg.Bare():
			sender{s}.sendOne(m, func() {
				sc.at++
				sc.next()
			})
			return
		default:
			sender{s}.send(m)
		}
	}
	sc.endPart()
}

func (sc *script) needsBlock() bool {
	r := &sc.s.request
	if r.form == plan.Query {
		return !r.stmts[sc.at].Controls()
	}
	return plan.NeedsBlock(func(yield func(plan.Use, plan.Statement) bool) {
		for _, m := range r.messages[sc.at:] {
			if use, ok := uses[m.typ]; ok && !yield(use, m.prepared.Statement) {
				return
			}
		}
	}, r.end == atSync)
}

// restoreGuard turns default_transaction_read_only on again if an earlier transaction of the pipeline has turned it off, which PostgreSQL reports
// only at a Sync. Any message outside a block could write otherwise, even a Parse, which runs the checks of domains.
func (sc *script) restoreGuard() {
	s := sc.s
	s.result = result{}
	s.sync(backend.Exposed, func() {
		// The block is still open if SQL has put a query under the name of what the gateway took for a ROLLBACK.
		sc.where, sc.ended, sc.unconfirmed, sc.failed = plan.PlaceOf(s.plan.Status), false, false, s.result.err != nil
		if sc.failed || sc.where != plan.Outside {
			sc.next()
			return
		}
		s.plan.EndTransaction()
		s.askUntil(plan.GuardOn, func() bool { return !s.plan.Settings.GuardOff }, sc.next)
	})
}

var uses = map[byte]plan.Use{'P': plan.Parse, 'B': plan.Bind, 'E': plan.Execute}

func (sc *script) openBlock() {
	s := sc.s
	var due []message
	if s.request.form == plan.Batch && s.pg.Synced() {
		due = s.request.messages[sc.at:]
	}
	s.unguard(due, func(bare bool, e *mtm.Error) {
		if e != nil {
			sc.refuse(e)
			return
		}
		if s.history.opening = s.plan.BeginStep(); bare {
			s.beginBare()
		} else {
			s.add(backend.Exposed, s.history.opening)
		}
		s.plan.Block.ReadOnly, s.plan.Block.Native, s.plan.Block.Chain = false, false, ""
		sc.where, sc.fresh = plan.Implicit, true
		s.then(sc.next)
	})
}

// join merges consecutive ENABLE or DISABLE TRIGGER statements of a Query into one, which saves locking and replicating each separately. It first
// asks PostgreSQL whether temporary tables or a user's event triggers might be involved, which rule that out (plan.AreLight).
func (sc *script) join() {
	s, r := sc.s, &sc.s.request
	s.result = result{}
	s.add(backend.Exposed, plan.AreLight)
	s.sync(backend.Exposed, func() {
		if sc.noJoin = s.result.value != "t"; s.result.err != nil || sc.noJoin {
			sc.synced()
			return
		}
		last := sc.at + plan.Joinable(r.stmts[sc.at:]) - 1
		r.stmts[last], sc.at = plan.Join(r.stmts[sc.at:last+1]), last
		sc.statement(r.stmts[last])
	})
}

// confirm calls next once the client's earlier messages have succeeded, because after an error the gateway must skip the rest of the request, as
// PostgreSQL would. all also waits for the coming statement's Parse and Bind, as needed if the gateway carries it out itself.
func (sc *script) confirm(all bool, next func()) {
	s := sc.s
	if !sc.unconfirmed && (s.pg.Idle() || !all && onlyOwn(s.pg.Owed(), s.request.messages[sc.at].prepared)) {
		s.then(next)
		return
	}
	s.pg.AddFence(backend.Exposed)
	s.pg.AddFlush()
	s.await(forAnswers, func() {
		if sc.unconfirmed = false; s.pg.Mode == backend.Skipping {
			next = sc.next
		}
		s.then(next)
	})
}

// onlyOwn reports whether, of PostgreSQL's unanswered messages (owed), only the last Bind and the Parse of p, the statement about to run, may fail.
// If so, the session can start p without a round trip to learn whether an earlier statement has failed.
func onlyOwn(owed []backend.Expect, p *backend.Prepared) bool {
	for i, e := range slices.Backward(owed) {
		if e.Op == 'B' {
			return !slices.ContainsFunc(owed[:i], func(e backend.Expect) bool { return e.Op != 'C' && (e.Op != 'P' || e.Prepared != p) })
		}
	}
	return !slices.ContainsFunc(owed, func(e backend.Expect) bool { return e.Op == 'E' })
}

// statement checks that the node may run st, plans it, and carries out the plan's action.
func (sc *script) statement(st plan.Statement) {
	s, r := sc.s, &sc.s.request
	s.result = result{}
	if r.form == plan.Query {
		if len(r.stmts) > 1 && (s.plan.Settings.Misread(st.Own()) || !s.plan.Settings.ReadsAs(sc.lexing, st.Own())) {
			// An earlier SET in this Query has changed how the text is read, so a string may have another value, or contain a COMMIT.
			sc.refuse(plan.ErrReadOtherwise)
			return
		}
		st.Writable = sc.where == plan.Outside && s.plan.NeedsReadWrite(st)
		r.stmts[sc.at].Writable = st.Writable
		if s.out.Hold(reply.None); sc.where == plan.Implicit {
			s.out.Hold(reply.Complete)
		}
	}
	if e := s.conflict.takeUnreported(st, s.plan.Status); e != nil {
		sc.reject(e, st.EndsBlock())
		return
	}
	if veto := r.vetoes[r.messages[sc.at].from]; veto != nil && sc.where != plan.FailedOne {
		sc.refuse(veto)
		return
	}
	s.admit(s.admission([]plan.Statement{st}, sc.where), func(denied *mtm.Error) {
		where := sc.where
		if where == plan.Implicit && r.form == plan.Batch {
			where = plan.Pipeline
		}
		s.plan.Plan(&sc.plan, st, where, where == plan.Pipeline && sc.fresh)
		denied = cmp.Or(sc.plan.Refusal, denied)
		if sc.fresh = false; denied != nil {
			sc.refuse(denied)
			return
		}
		sc.takeTurn()
	})
}

// reject refuses the next statement with e. If the statement would end the block, reject also rolls the block back, as a failed COMMIT does.
func (sc *script) reject(e *mtm.Error, endsBlock bool) {
	if endsBlock {
		sc.confirm(true, func() { sc.s.rollback(func() { sc.answer(e, "") }) })
	} else {
		sc.refuse(e)
	}
}

func (sc *script) refuse(e *mtm.Error) {
	sc.s.env.Count(Refused)
	sc.s.fail(e)
	sc.failed = true
	sc.s.then(sc.next)
}

// act starts to carry out what was planned for the current statement: to begin, commit or roll back a block, or to forward or replace the statement.
func (sc *script) act() {
	p := &sc.plan
	var state func()
	switch p.Action {
	case plan.Begin:
		state = sc.begin
	case plan.BeginAgain:
		state = sc.beginAgain
	case plan.Commit:
		state = sc.commit
	case plan.Abort:
		state = sc.passEnd
	case plan.Rechain:
		state = sc.rechain
	case plan.Replace:
		state = sc.replace
	default:
		if p.Trial != nil && sc.where.Open() && sc.s.hooksOf(&sc.s.request.messages[sc.at]) == nil {
			sc.confirm(false, sc.try)
		} else {
			sc.send()
		}
		return
	}
	// Before the gateway carries out a statement itself, such as an emulated AND CHAIN, the client's Parse and Bind of it must have succeeded, or
	// PostgreSQL would have skipped it. A forwarded BEGIN or ROLLBACK needs no such wait, and a COMMIT checks later (commit.abort).
	sc.s.pg.Enclose()
	passes := p.Action == plan.Begin || p.Action == plan.Abort || p.Action == plan.Commit
	sc.confirm(!passes || p.Has(statement.Chain) || sc.where == plan.Implicit, func() {
		if p.Warning != nil {
			sc.s.Jobs().Warn(p.Warning)
		}
		state()
	})
}

// send forwards the statement to PostgreSQL, between the Before and After steps of its plan.
func (sc *script) send() {
	s, r, p := sc.s, &sc.s.request, &sc.plan
	// A COMMIT ends PostgreSQL's transaction even outside a block, and so may a statement such as VACUUM.
	sc.ended = sc.ended || p.EndsBlock() || p.Kind == statement.Local && sc.where == plan.Outside
	if p.Finally != nil {
		r.finally = append(r.finally, p.Finally)
	}
	s.run(p.Before, backend.Exposed, func() {
		sender{s}.sendOne(&r.messages[sc.at], func() { s.run(p.After, backend.Exposed, sc.sent) })
	})
}

// try runs a statement that may have to be undone and repeated, such as SELECT FOR UPDATE, between the gateway's own SQL that its plan puts before
// and after it.
func (sc *script) try() {
	s, p := sc.s, &sc.plan
	s.run(p.Before, backend.Exposed, func() {
		s.try(p, s.request.messages, sc.at, func() {
			if sc.at++; s.result.err != nil {
				sc.synced()
				return
			}
			s.run(p.After, backend.Exposed, func() { s.sync(backend.Exposed, sc.synced) })
		})
	})
}

func (sc *script) sent() {
	s, r := sc.s, &sc.s.request
	sc.at++
	switch {
	case r.form == plan.Query, sc.plan.Action == plan.Mend:
		s.sync(backend.Exposed, sc.synced)
	case sc.plan.Kind == statement.CopyFrom:
		sc.unconfirmed = true
		s.pg.AddFlush()
		s.await(forCopy, func() {
			if s.pg.Mode == backend.CopyIn { // PostgreSQL would ignore a Sync now, and the client sends another
				r.end = atLimit
			}
			sc.next()
		})
	default:
		sc.unconfirmed = true
		s.then(sc.next)
	}
}

// synced goes on to the request's next statement after a ReadyForQuery, whose status says whether a transaction block is open, failed or absent.
func (sc *script) synced() {
	sc.failed, sc.unconfirmed = sc.s.result.err != nil, false
	sc.moveTo(plan.PlaceOf(sc.s.plan.Status))
	sc.next()
}

// moveTo records the kind of transaction block in which the next statement will run. PostgreSQL reports a block that the gateway opened to replicate
// autocommit writes like a client's, but it stays Implicit, so that the gateway commits it at the end of the request.
func (sc *script) moveTo(where plan.Place) {
	sc.ended = sc.ended || where == plan.Outside && sc.where != plan.Outside
	if sc.where != plan.Implicit || where == plan.Outside {
		sc.where = where
	}
}

// answer responds to a statement that the gateway has carried out itself: with the error e or, if e is nil, with a CommandComplete for tag.
func (sc *script) answer(e *mtm.Error, tag string) {
	s := sc.s
	if sc.at++; e != nil {
		sc.failed = true
		s.tell(e)
	} else {
		s.out.Add(wire.AppendComplete(nil, tag))
	}
	sc.moveTo(plan.PlaceOf(s.plan.Status))
	s.then(sc.next)
}

func (sc *script) replace() {
	s := sc.s
	s.out.Hold(reply.None)
	s.call(Run{sc.plan.Instead}, func(r Result) {
		if sc.ended = true; !s.plan.Began {
			s.plan.Observe(plan.Event{Kind: plan.NoSnapshot})
		}
		sc.answer(r.Err, sc.plan.Tag)
	})
}

// endPart runs when all buffered messages of a pipeline have been handled. It finishes the request if they ended with a Sync, and otherwise reads
// more.
func (sc *script) endPart() {
	s, r := sc.s, &sc.s.request
	s.in.abandon()
	r.sent()
	switch {
	case r.end == atSync && sc.where == plan.Implicit:
		s.sync(backend.Exposed, sc.endBlock)
	case r.end == atSync:
		s.finish()
	case sc.where == plan.Outside && !sc.failed:
		// The gateway keeps sessions read-only by default, and cannot BEGIN READ WRITE for later messages once a Parse has taken a snapshot. So end
		// the implicit transaction, which has done nothing yet. asyncpg needs this: it sends Parse, Describe and Flush before its first Bind.
		sc.restart()
	default:
		if sc.unconfirmed = true; r.end == atFlush {
			s.pg.AddFlush()
		}
		s.pg.Release()
		s.then(s.bound.receive)
	}
}

// restart sends a Sync to end the implicit transaction that a client's Parse has begun, which is read-only by the gateway's default. The following
// messages can then get a writable transaction. After an error, they are skipped instead.
func (sc *script) restart() {
	s := sc.s
	s.sync(backend.Exposed, func() {
		if sc.failed = s.result.err != nil; !sc.failed {
			s.request.reset()
		}
		s.then(s.bound.receive)
	})
}

// interrupted handles a Query or FunctionCall that arrives before the Sync of an extended-protocol batch. asyncpg does that when it prepares a
// statement.
func (sc *script) interrupted() {
	if sc.where == plan.Implicit { // PostgreSQL would commit the batch and the Query together
		closer{sc.s}.fail(wire.ProtocolError("unexpected Query or FunctionCall: Bind or Execute must be followed by Sync first"))
		return
	}
	sc.restart()
}

// endBlock commits the transaction block that the gateway opened for the request, once the request has ended. After an error, it rolls the block
// back.
func (sc *script) endBlock() {
	s := sc.s
	told := func(e *mtm.Error) {
		if e != nil {
			s.tellCommitFailed(e)
		}
		s.finish()
	}
	if sc.failed || s.plan.Status != plan.InBlock {
		s.rollback(s.finish)
	} else if e := s.conflict.takeUnreported(plan.Unread, plan.InBlock); e != nil {
		s.rollback(func() { told(e) })
	} else {
		s.await(forTaken, func() {
			s.commitBlock(commit{Request: plan.Request{Age: sc.age}, next: func(o outcome) { told(o.err) }})
		})
	}
}
