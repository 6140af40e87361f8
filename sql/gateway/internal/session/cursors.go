package session

import (
	"context"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/procedure"
	"mtm/sql/gateway/internal/wire"
)

// Only COMMIT runs the query of a cursor WITH HOLD. So that the query can fail before the cluster decides, the session sends the COMMIT first,
// and has it wait behind the queries in the hook of procedures. It then commits from inside that hook, as it does for a procedure (innerline.go).
//
//	runCursors → (hook reports) → distribution → leaveHook → (closeCursors →) the commit's next
//	     └→ a query fails → abort ──────────────────┘

// runCursors commits the block on all nodes, after the queries of its cursors.
func (c *commit) runCursors() {
	s := c.s
	c.ask(func(began string) {
		c.call(BeginCall{}, func(r Result) {
			next := c.next
			c.next = func(o outcome) {
				end := func(context.Context, plan.Conn) *mtm.Error { return wire.AsError(r.Call.Close()) }
				s.call(Run{end}, func(Result) { s.closeCursors(began, o, next) })
			}
			s.calling, s.result = &calling{s: s, call: r.Call, ofBlock: c.inHook}, result{}
			s.add(backend.Gateway, plan.RunCursors...)
			s.sync(backend.Gateway, c.missedHook)
		})
	}, plan.Began)
}

func (c *commit) inHook() {
	c.s.plan.Block.EntersHook()
	c.ask(func(string) { c.distribute(&distribution{holds: true}) }, plan.AfterCursors...)
}

// missedHook follows a COMMIT that has ended without a report of the hook.
func (c *commit) missedHook() {
	c.s.calling = nil
	if e := c.s.result.err; e != nil {
		c.abort(e)
	} else {
		c.next(outcome{err: errNoHook})
	}
}

var errNoHook = &mtm.Error{
	Code: "XX000", Msg: "the transaction has committed on this node only, because the query of a cursor has closed a cursor of mtm",
	Hint: "Run mtmctl verify.",
}

// endsBlock reports whether msg belongs to the answer to a COMMIT that has passed the hook and succeeded. A late cancel request can still
// raise an error.
func (l *innerLine) endsBlock(msg []byte) bool {
	if l.commits && msg[0] == 'C' {
		l.committed = true
	}
	return l.committed && (msg[0] == 'C' || msg[0] == '3' || msg[0] == 'Z' || msg[0] == 'E' && wire.Field(msg[5:], 'V') == "ERROR")
}

func (c *calling) blockEnded(msg []byte) error {
	if msg[0] != 'Z' {
		return nil
	}
	c.outer.Mode = backend.Skipping // what precedes the Sync needs no answer any more
	c.outer.Ready()
	err := c.inner.reported(procedure.Report{Event: procedure.Committed})
	c.s.leaveHook()
	return err
}

// leaveHook returns to the line to PostgreSQL, once the transaction of runCursors has ended.
func (s *Session) leaveHook() {
	if c := s.calling; c != nil && c.ofBlock != nil && c.inner != nil {
		s.pg, s.calling = c.outer, nil
	}
}

// closeCursors closes the cursors of a transaction that began then, if it has failed.
func (s *Session) closeCursors(began string, o outcome, next func(outcome)) {
	if o.err == nil || s.end.cause != nil {
		next(o)
		return
	}
	answer := s.result
	s.end.answer = func() { next(o) }
	s.ask(func() {
		s.result, s.end.answer = answer, nil
		next(o)
	}, plan.CloseCursors.With(began))
}
