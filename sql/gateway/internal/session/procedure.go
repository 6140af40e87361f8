package session

import (
	"cmp"
	"context"
	"slices"

	"mtm"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/procedure"
	"mtm/sql/gateway/internal/reply"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// calling runs a CALL or DO that may end transactions, outside any block (package procedure). Each time its hook reports a COMMIT, the session
// sets the statement aside, and commits as it commits any transaction that cannot be prepared. The statement is never retried.
//
//	start → send → ( commit → proceed → resume )… → answered
//	                    └────────┴→ fail ───────────────┘
type calling struct {
	s    *Session
	call *procedure.Call
	st   plan.Statement
	// trial, if not nil, checks the advisory locks that the procedure takes.
	trial plan.Trial
	// before, if not nil, runs before each of the procedure's transactions.
	before plan.Job
	// inner is not nil while a hook waits. Session.pg is then a line to the hook, and outer is the one to PostgreSQL.
	inner *innerLine
	outer backend.Line
}

// copyStatement is the prepared statement that stands in for the client's.
const copyStatement = "_mtm_call"

// mayCommitInside reports whether the request is one statement in which PostgreSQL would allow COMMIT, and that may have one.
func (s receiver) mayCommitInside() bool {
	r := &s.request
	if len(r.plans) != 1 || !r.plans[0].Alone || r.plans[0].Action != plan.Send || r.vetoes != nil || !s.plan.MayCommit(r.stmts[0]) || !r.repeatable() {
		return false
	}
	if r.analyzesOthers() { // their code could change client_encoding, by which PostgreSQL then reads the code with hooks
		return false
	}
	runs := slices.IndexFunc(r.messages, func(m message) bool { return m.to > m.from })
	if p := r.messages[runs].prepared; p != nil && !s.plan.Settings.ReadsAs(p.Lexing, p.Source) { // the Bind parses its text again
		return false
	}
	return !slices.ContainsFunc(r.messages[runs+1:], func(m message) bool {
		return m.typ != 'C' && (m.typ != 'D' || m.traits&backend.OfStatement != 0) // to describe a statement may run its code
	})
}

// startCall runs the request as a calling, or calls otherwise if it turns out to end no transaction.
func (s *Session) startCall(otherwise func()) {
	st := s.request.stmts[0]
	text, _ := patched(st.Source, 0, len(st.Source), s.plan.Patches(st))
	refuse := func(e *mtm.Error) {
		s.tell(e)
		s.finish()
	}
	s.ask(func() {
		if e := s.result.err; e != nil {
			refuse(plan.Bare(e))
			return
		}
		s.call(CopyProcedures{text, s.result.value}, func(r Result) {
			switch s.result = (result{}); {
			case r.Err != nil:
				refuse(r.Err)
			case r.Call == nil:
				otherwise()
			default:
				s.calling = &calling{s: s, call: r.Call, st: st}
				s.calling.start(&s.request.plans[0], text)
			}
		})
	}, plan.SearchPath)
}

func (c *calling) start(p *plan.Plan, text string) {
	if c.before = p.BeforeCall; c.before != nil {
		c.trial = p.Trial
	}
	c.prepare(func(e *mtm.Error) {
		if e != nil {
			c.refuse(e)
		} else {
			c.unguard(p.Ahead, func() { c.send(text) })
		}
	})
}

// refuse ends a call that has not been sent.
func (c *calling) refuse(e *mtm.Error) {
	c.s.tell(e)
	c.answered()
}

// unguard turns the read-only default off, since each transaction of the procedure takes its mode from that. receiver.receive turns it on again.
func (c *calling) unguard(ahead []plan.Step, next func()) {
	s := c.s
	done := func() {
		if e := s.result.err; e != nil || s.cancel.byClient {
			c.refuse(cmp.Or(plan.Bare(e), errCanceled))
		} else {
			next()
		}
	}
	s.ask(func() {
		if s.result.err != nil || len(ahead) == 0 {
			done()
		} else {
			s.ask(done, ahead...)
		}
	}, plan.GuardOff)
}

func (c *calling) prepare(next func(*mtm.Error)) {
	if c.before == nil {
		next(nil)
		return
	}
	c.s.call(Run{c.before}, func(r Result) { next(r.Err) })
}

// watch lets the trial look after the procedure's next transaction.
func (c *calling) watch() {
	if c.trial != nil {
		c.trial.Steps()
	}
}

// judge calls next if the cluster grants the advisory locks that the procedure has, and otherwise ends the procedure.
func (c *calling) judge(next func()) {
	if c.trial == nil {
		next()
		return
	}
	c.s.call(Run{func(ctx context.Context, conn plan.Conn) *mtm.Error { return c.trial.Judge(ctx, conn, plan.Last) }}, func(r Result) {
		if r.Err != nil {
			c.proceed(outcome{err: r.Err})
		} else {
			next()
		}
	})
}

func (c *calling) send(text string) {
	s, r := c.s, &c.s.request
	s.plan.Calls()
	c.watch()
	s.out.Hold(reply.None)
	s.result, s.history.beganAt = result{}, s.env.Now()
	text, position := patched(text, 0, len(text), []statement.Patch{c.call.Patch})
	for i := range r.messages {
		switch m := &r.messages[i]; m.typ {
		case 'Q':
			delete(s.names.statements, "")
			s.pg.AddQuery(text, backend.Expect{Op: 'Q', Traits: sender{s}.runs(r.stmts), Position: position})
		case 'B':
			c.bind(m, text, position)
		default:
			sender{s}.send(m)
		}
	}
	s.sync(backend.Exposed, c.answered)
}

// bind sends the client's Bind for text, and not for its own statement.
func (c *calling) bind(m *message, text string, position func(int) int) {
	pg := &c.s.pg
	pg.AddClose(copyStatement, backend.Exposed)
	b, at := wire.Begin(nil, 'P')
	b = append(wire.CString(wire.CString(b, copyStatement), text), m.prepared.ParameterTypes...)
	pg.Add(wire.End(b, at), backend.Expect{Op: 'P', Owner: backend.Exposed, Position: position})

	_, afterPortal, _ := wire.Cut(c.s.request.bytes[m.at+5 : m.at+m.n])
	_, values, _ := wire.Cut(afterPortal)
	b, at = wire.Begin(nil, 'B')
	b = append(wire.CString(wire.CString(b, m.name), copyStatement), values...)
	pg.Add(wire.End(b, at), backend.Expect{Op: 'B', Name: m.name, Prepared: m.was})
}

// take handles a message of PostgreSQL.
func (c *calling) take(msg []byte, instead *mtm.Error) error {
	if msg[0] == 'N' {
		if report, ours := c.call.Report(msg[5:]); ours {
			return c.reported(report)
		}
	}
	if msg[0] == 'N' || msg[0] == 'E' {
		msg = c.call.Restore(msg)
	}
	if c.inner != nil && c.inner.absorbs(msg, instead) {
		return nil
	}
	return answers{c.s}.take(msg, instead)
}

func (c *calling) reported(r procedure.Report) error {
	s := c.s
	switch {
	case r.Event == procedure.Waits:
		return nil
	case c.inner != nil:
		return c.inner.reported(r)
	}
	c.outer, s.pg, c.inner = s.pg, backend.Line{}, &innerLine{s: s, call: c.call}
	if r.Event != procedure.Commits { // the transaction could not write
		s.then(func() { c.judge(func() { c.proceed(outcome{}) }) })
		return nil
	}
	s.plan.CommitsInside(c.st)
	s.then(func() {
		c.judge(func() { s.commitBlock(commit{Request: plan.Request{Age: s.micros()}, next: c.proceed}) })
	})
	return nil
}

// proceed lets the procedure go on after a commit, if the node may still serve it.
func (c *calling) proceed(o outcome) {
	s := c.s
	if e := cmp.Or(o.err, s.env.Dismissal(false)); e != nil || s.end.cause != nil {
		c.fail(e)
		return
	}
	c.prepare(func(e *mtm.Error) {
		if e != nil {
			c.fail(e)
		} else {
			c.admit()
		}
	})
}

func (c *calling) admit() {
	s := c.s
	s.admit(Admit{Lease: true, Catalog: true}, func(e *mtm.Error) {
		if s.cancel.byClient {
			e = errCanceled
		}
		if e != nil || c.inner.failure != nil {
			c.fail(e)
			return
		}
		s.await(forCancels, func() {
			if c.inner.failure != nil {
				c.fail(nil)
				return
			}
			c.inner.give(procedure.Order{Do: procedure.Continue})
			if s.conflict.rollbackDue { // the locks are gone
				s.conflict.cause, s.conflict.rollbackDue = nil, false
			}
			c.watch()
			c.resume()
		})
	})
}

func (c *calling) resume() {
	c.s.pg, c.inner, c.s.result = c.outer, nil, result{}
	c.s.await(forReady, c.answered)
}

// fail has the hook raise an error, unless PostgreSQL has raised one already. The client gets e or, if that is nil, PostgreSQL's.
func (c *calling) fail(e *mtm.Error) {
	s := c.s
	s.ask(func() {
		failure := c.inner.failure
		// The coordinator sees an error in the hook as a lost connection. Capture may see the rollback after a timeout first, and take it for a
		// skipped transaction.
		if e == nil || fromPostgreSQL(e) || e.Code == mtm.CodeConnectionLost ||
			e.Code == mtm.CodeSerialization && wire.Field(failure.msg[5:], 'C') == mtm.CodeQueryCanceled {
			e = failure.instead
		}
		c.resume()
		for _, msg := range [][]byte{failure.msg, wire.AppendReady(nil, byte(plan.Idle))} {
			if err := (answers{s}).take(msg, e); err != nil {
				closer{s}.fail(wire.AsError(err))
			}
		}
	}, plan.Rollback)
}

func (c *calling) answered() {
	s := c.s
	if s.calling = nil; c.trial != nil {
		s.request.finally = append(s.request.finally, c.trial.Abandon)
	}
	s.request.finally = append(s.request.finally, func(context.Context, plan.Conn) *mtm.Error { return wire.AsError(c.call.Close()) })
	s.pg.AddClose(copyStatement, backend.Gateway)
	s.finish()
}
