package session

import (
	"cmp"
	"slices"

	"mtm"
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

	// lagging is set if the node lacks commits of other nodes, and the wait for them has failed. The first message that may read gets this error.
	lagging *mtm.Error

	// noJoin is true if this request's ENABLE or DISABLE TRIGGER statements cannot be replicated as one statement, for example because the user has
	// an event trigger. It saves asking PostgreSQL again (plan.AreLight) for each of them.
	noJoin bool
	failed bool // the rest of the request is skipped
	// fresh is true if the gateway has opened a transaction block for the request, and no statement has run in it yet.
	fresh bool
	ended bool // a block has ended in this request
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
	sc.at, sc.age = 0, sc.s.micros()
	sc.next()
}

// next sends the messages up to the next one that runs a statement.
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
		default:
			if (sender{s}).send(m); m.long {
				sc.at++
				s.await(forRelay, sc.next)
				return
			}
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
	}, r.end == atSync, sc.ended)
}

var uses = map[byte]plan.Use{'P': plan.Parse, 'B': plan.Bind, 'E': plan.Execute}

func (sc *script) openBlock() {
	s := sc.s
	s.history.opening = s.plan.BeginStep()
	s.add(backend.Exposed, s.history.opening)
	s.plan.Block.ReadOnly, s.plan.Block.Native, s.plan.Block.Chain = false, false, ""
	sc.where, sc.fresh = plan.Implicit, true
	s.then(sc.next)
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

// confirm waits until the messages before the next statement are known to have succeeded, and then enters next. If one has failed, the rest of the
// request is skipped. If all is true, confirm also waits for the statement's own Parse and Bind.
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

// onlyOwn reports whether, of the messages that PostgreSQL has yet to answer (owed), only the last Bind and the Parse of p, the statement about to
// run, may fail. If so, the session need not wait to learn whether an earlier statement has failed.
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
		if len(r.stmts) > 1 && s.plan.Settings.Misread(st.Own()) {
			// An earlier SET in this Query has changed how the text is lexed, so what looked like a string may contain a COMMIT.
			sc.refuse(plan.ErrUnreadable)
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
		sc.act()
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
		if p.Trial != nil && sc.where.Open() {
			sc.confirm(false, sc.try)
		} else {
			sc.send()
		}
		return
	}
	// Before the gateway carries out a statement itself, it must know that the client's Parse and Bind of it have succeeded. It need not wait for
	// them if it forwards the Execute too (BEGIN, ROLLBACK), or for a COMMIT, whose handling checks them later (commit.abort).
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
	// A COMMIT ends PostgreSQL's transaction even outside a block.
	sc.ended = sc.ended || p.EndsBlock()
	if p.Finally != nil {
		r.finally = append(r.finally, p.Finally)
	}
	s.run(p.Before, backend.Exposed, func() {
		sender{s}.send(&r.messages[sc.at])
		s.run(p.After, backend.Exposed, sc.sent)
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

// synced continues the script after a ReadyForQuery, and takes the kind of block from the status that PostgreSQL reported.
func (sc *script) synced() {
	sc.failed, sc.unconfirmed = sc.s.result.err != nil, false
	sc.moveTo(plan.PlaceOf(sc.s.plan.Status))
	sc.next()
}

// moveTo records the kind of transaction block in which the next statement will run. A block that the gateway has opened keeps its kind (Implicit)
// until it ends, although PostgreSQL reports it like a client's.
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

func (sc *script) begin() {
	s, p := sc.s, &sc.plan
	begin := func(e *mtm.Error) {
		if e != nil {
			sc.refuse(e)
			return
		}
		// Reset only the block's modes. If another transaction ended earlier in this request, the flags for what it wrote stay set, which at worst
		// makes this one's commit ask PostgreSQL needlessly what it has written.
		s.plan.Block.ReadOnly, s.plan.Block.Native, s.plan.Block.Chain = p.SaysReadOnly(), false, ""
		other := func(m message) bool { return m.prepared != s.request.messages[sc.at].prepared && m.prepared != nil }
		if s.history.opening = (plan.Step{}); !slices.ContainsFunc(s.request.messages[:sc.at], other) {
			// A retry may have waited here for the transaction that beat it. Tell the plug-ins that the snapshot is still to be taken, so that
			// serializable checks do not count the commits up to now as concurrent.
			s.plan.Observe(plan.Event{Kind: plan.NoSnapshot})
			s.history.opening = s.plan.Reopening(p.Statement)
		}
		sc.where, s.history.onlyBegan = plan.Explicit, s.request.form == plan.Query && len(s.request.stmts) == 1
		sc.send()
	}
	if p.SaysReadOnly() {
		begin(nil)
	} else {
		s.yield(begin)
	}
}

func (sc *script) beginAgain() {
	s := sc.s
	s.plan.Block.ReadOnly, s.history.opening = false, plan.Step{}
	s.add(backend.Exposed, sc.plan.Before...)
	s.sync(backend.Exposed, func() {
		if s.result.err != nil {
			sc.synced()
			return
		}
		sc.where = plan.Explicit
		sc.answer(nil, sc.plan.Tag)
	})
}

// passEnd forwards a COMMIT or ROLLBACK. After AND CHAIN, PostgreSQL begins the next block.
func (sc *script) passEnd() {
	if b := &sc.s.plan.Block; !sc.plan.Has(statement.Chain) {
		sc.where = plan.Outside
	} else if sc.where != plan.Outside {
		*b = plan.Block{Native: true, ReadOnly: b.ReadOnly}
	}
	sc.ended = true
	sc.send()
}

func (sc *script) commit() {
	s := sc.s
	s.out.Hold(reply.None)
	s.await(forTaken, func() {
		// The wait above let earlier results go to the client, since they may be sent only while the node holds its lease (its permission to serve
		// reads). They cannot hold up the commit's response now, which must reach the client even if the lease is lost.
		s.commitBlock(commit{Request: plan.Request{Age: sc.age}, chain: sc.plan.Has(statement.Chain), forwards: true, next: sc.committed})
	})
}

func (sc *script) committed(o outcome) {
	switch sc.ended = true; o.verdict {
	case forward:
		sc.passEnd()
	case skipped:
		sc.failed = true
		sc.next()
	default:
		sc.where = plan.Explicit // if AND CHAIN has begun another block, that block is the client's
		sc.answer(o.err, "COMMIT")
	}
}

func (sc *script) rechain() {
	s, characteristics := sc.s, sc.s.plan.Block.Chain
	s.rollback(func() { s.chain(characteristics, func() { sc.answer(nil, sc.plan.Tag) }) })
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

// endPart runs after the last gathered message. It finishes the request at a Sync, and otherwise goes back to read more messages.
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
		// Later messages may need BEGIN READ WRITE, which PostgreSQL refuses once a Parse has taken a snapshot in the read-only implicit transaction.
		// So end that transaction, which has done nothing yet. asyncpg needs this: it sends Parse, Describe and Flush before its first Bind.
		sc.restart()
	default:
		if sc.unconfirmed = true; r.end == atFlush {
			s.pg.AddFlush()
		}
		s.pg.Release()
		s.then(s.bound.receive)
	}
}

// restart ends PostgreSQL's implicit transaction, which is read-only, with a Sync of the gateway's. The client's following messages are then planned
// afresh, and can get a writable transaction. After an error, they are skipped instead.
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
