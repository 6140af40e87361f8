package session

import (
	"cmp"
	"context"
	"fmt"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/procedure"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// calling runs a CALL or DO that has hooks (hooks.go). Each time a hook reports a COMMIT, the session sets the statement aside, and commits as it
// commits any transaction that cannot be prepared. The statement leaves its last transaction open, which ends as that of any other statement.
//
//	start → send → ( commit → proceed → resume )… → answered → end
//	                    └────────┴→ fail ────────────────────────┘
type calling struct {
	s    *Session
	call *procedure.Call
	plan *plan.Plan
	// after has the steps that must run before a transaction commits, since they belong to steps that may have run in it.
	after []plan.Step
	next  func()
	// ofBlock is not nil if the statement is no procedure, but the COMMIT of a block with cursors (cursors.go). It runs when the hook waits.
	ofBlock func()
	// cancelled is the cause of a cancel request of the gateway's that PostgreSQL has not acted on. The backend is never idle, so it will.
	cancelled *mtm.Error

	// inner is not nil while a hook waits. Session.pg is then a line to the hook, outer is the one to PostgreSQL, and result is the statement's.
	inner  *innerLine
	outer  backend.Line
	result result
}

// runCall sends m, which runs a statement with hooks, and calls next when it is answered. After an error, PostgreSQL skips what follows.
func (s *Session) runCall(m *message, next func()) {
	r := &s.request
	c := &calling{s: s, plan: &r.plans[m.from], next: next}
	if r.script != nil {
		c.plan, c.after = &r.script.plan, r.script.plan.After
	} else {
		for i := range r.plans {
			c.after = append(c.after, r.plans[i].After...)
		}
	}
	r.hooks = s.hooksOf(m).Hooks
	s.call(BeginCall{}, func(begun Result) {
		if begun.Err != nil {
			m.hooked = nil
			s.pg.AddError(begun.Err, backend.Client)
			next()
			return
		}
		c.call, s.calling = begun.Call, c
		c.prepare(func(e *mtm.Error) { c.send(m, e) })
	})
}

func (c *calling) prepare(next func(*mtm.Error)) {
	if c.plan.BeforeCall == nil {
		next(nil)
		return
	}
	c.s.call(Run{c.plan.BeforeCall}, func(r Result) { next(r.Err) })
}

func (c *calling) send(m *message, e *mtm.Error) {
	s := c.s
	if s.cancel.byClient {
		e = cmp.Or(e, errCanceled)
	}
	if e != nil {
		m.hooked = nil
		s.pg.AddError(e, backend.Client)
	} else {
		c.watch()
		sender{s}.send(m)
		s.pg.AddFence(backend.Exposed)
	}
	s.pg.AddFlush()
	s.await(forAnswers, c.answered)
}

// watch lets the trial look after the advisory locks of the procedure's next transaction.
func (c *calling) watch() {
	if c.plan.BeforeCall != nil {
		c.plan.Trial.Steps()
	}
}

// judge tells next whether the cluster grants the advisory locks that the procedure has.
func (c *calling) judge(next func(*mtm.Error)) {
	if c.plan.BeforeCall == nil {
		next(nil)
		return
	}
	c.s.call(Run{func(ctx context.Context, conn plan.Conn) *mtm.Error { return c.plan.Trial.Judge(ctx, conn, plan.Last) }}, func(r Result) { next(r.Err) })
}

// take handles a message of PostgreSQL.
func (c *calling) take(msg []byte, instead *mtm.Error) error {
	if msg[0] == 'N' {
		if report, ours := c.call.Report(msg[5:]); ours {
			return c.reported(report)
		}
	}
	if c.inner != nil && c.ofBlock != nil && c.inner.endsBlock(msg) {
		return c.blockEnded(msg)
	}
	if c.inner != nil && c.inner.absorbs(msg, instead) {
		return nil
	}
	return answers{c.s}.take(msg, instead)
}

func (c *calling) reported(r procedure.Report) error {
	s := c.s
	if c.inner != nil {
		return c.inner.reported(r)
	}
	if (r.Event == procedure.RanCursors) != (c.ofBlock != nil) {
		return fmt.Errorf("unexpected report %q from a COMMIT", r.Event)
	}
	c.outer, c.result = s.pg, s.result
	s.pg, s.result, c.inner = backend.Line{}, result{}, &innerLine{s: s, call: c.call, outer: &c.outer}
	if c.ofBlock != nil {
		s.then(c.ofBlock)
		return nil
	}
	s.then(func() {
		c.judge(func(e *mtm.Error) {
			if e != nil || r.Event != procedure.Commits { // else the transaction could not write, and has ended
				s.plan.Lingered = s.plan.Lingered || r.Event != procedure.Commits
				c.proceed(outcome{err: e})
			} else {
				c.commit()
			}
		})
	})
	return nil
}

func (c *calling) commit() {
	s := c.s
	s.plan.RunsOn(c.plan.Statement)
	s.plan.Ready(plan.InBlock)
	s.ask(func() {
		if e := s.result.err; e != nil {
			c.fail(e)
			return
		}
		s.commitBlock(commit{Request: plan.Request{Age: s.micros()}, next: func(o outcome) {
			s.plan.Lingered = s.plan.Lingered || o.err == nil || !mtm.SafeToRetry(o.err)
			c.proceed(o)
		}})
	}, c.after...)
}

// proceed lets the procedure go on after a commit, if the node may still serve it.
func (c *calling) proceed(o outcome) {
	s := c.s
	if o.err == nil {
		s.out.Release()
		c.cancelled = nil
	}
	if e := cmp.Or(o.err, s.env.Dismissal(false)); e != nil || s.end.cause != nil {
		c.fail(e)
		return
	}
	c.nextTurn(c.unlessFailed(func() { c.prepare(c.unlessFailed(c.admit)) }))
}

func (c *calling) unlessFailed(next func()) func(*mtm.Error) {
	return func(e *mtm.Error) {
		if e != nil {
			c.fail(e)
		} else {
			next()
		}
	}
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
			s.plan.Observe(plan.Event{Kind: plan.NoSnapshot})
			s.plan.RunsOn(c.plan.Statement)
			c.inner.give(procedure.Order{Do: procedure.Continue})
			if s.conflict.rollbackDue { // the locks are gone
				s.conflict.cause, s.conflict.rollbackDue = nil, false
			}
			c.watch()
			c.resume()
			s.await(forAnswers, c.answered)
		})
	})
}

func (c *calling) resume() { c.s.pg, c.s.result, c.inner = c.outer, c.result, nil }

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
		answers{s}.failed(backend.Expect{Op: 'Q'}, failure.msg, e)
		c.abandon()
	}, plan.Rollback)
}

func (c *calling) answered() {
	s := c.s
	if s.pg.Mode == backend.Skipping {
		c.failed()
		return
	}
	c.judge(func(e *mtm.Error) {
		if e == nil {
			c.end()
			return
		}
		s.pg.AddError(e, backend.Client)
		c.failed()
	})
}

func (c *calling) failed() {
	if c.plan.BeforeCall == nil {
		c.end()
	} else {
		c.s.sync(backend.Gateway, c.abandon)
	}
}

// abandon follows an error that has ended the transaction, and a Sync that the rest of the request does not expect.
func (c *calling) abandon() {
	s, answer := c.s, c.s.result
	skip := func(Result) {
		s.result = answer
		s.pg.AddError(answer.err, backend.Gateway)
		s.pg.AddFlush()
		s.await(forAnswers, c.end)
	}
	if c.plan.BeforeCall == nil {
		skip(Result{})
	} else {
		s.call(Run{c.plan.Trial.Abandon}, skip)
	}
}

func (c *calling) end() {
	if c.s.calling = nil; c.s.plan.Facts(c.plan.Statement.Statement).May(statement.Lingers) {
		c.s.pg.Forget() // it may have run DEALLOCATE, and after a commit no retry can make up for a missing statement
	}
	c.s.call(Run{func(context.Context, plan.Conn) *mtm.Error { return wire.AsError(c.call.Close()) }}, func(Result) { c.next() })
}
