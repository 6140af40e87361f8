package session

import (
	"strconv"
	"strings"

	"mtm"
	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/gateway/internal/plan"
)

// commit commits the open block: on this node alone if it has written nothing that is replicated, else on all nodes. It serves every COMMIT
// of both protocols, and the blocks that the gateway has begun. The statements before it must have been answered.
//
//	classify → written → audited → here ─────────→ done
//	    └─────────┴─────────┴→ everywhere → (large →) doubt → (hold →) distribution → done
//
// PostgreSQL is asked only what the tags of the statements leave open. Any error leads to abort.
type commit struct {
	s *Session
	plan.Request
	chain    bool // AND CHAIN
	forwards bool // the caller can pass the client's own COMMIT on
	next     func(outcome)

	characteristics string
	inspected       Result
}

// outcome is how a commit has ended.
type outcome struct {
	verdict verdict
	err     *mtm.Error
	held    bool   // the transaction was held open
	answer  result // of a PREPARE TRANSACTION that has failed
}

type verdict uint8

const (
	ended   verdict = iota // the block has; tell the client
	forward                // nothing was done: the block needs no other node, so pass the client's COMMIT on
	skipped                // the client's Parse or Bind of the COMMIT has failed, and it has that error; the block remains
)

func (s *Session) commitBlock(c commit) {
	s.history.opening = plan.Step{}
	if c.s = s; c.chain && !s.plan.OnlyReads() { // before the block is sealed
		c.ask(func(value string) {
			c.characteristics = value
			c.classify()
		}, plan.Characteristics)
		return
	}
	c.classify()
}

// ask is Session.ask that aborts after an error.
func (c *commit) ask(next func(value string), steps ...plan.Step) {
	c.s.ask(func() {
		if r := c.s.result; r.err != nil {
			c.abort(r.err)
		} else {
			next(r.value)
		}
	}, steps...)
}

// call is Session.call likewise.
func (c *commit) call(call Call, next func(Result)) {
	c.s.call(call, func(r Result) {
		if r.Err != nil {
			c.abort(r.Err)
		} else {
			next(r)
		}
	})
}

// classify first reads the session's temporary objects, if they have changed.
func (c *commit) classify() {
	st := &c.s.plan.State
	if st.OnlyReads() || !st.LacksTemporary() {
		c.choose()
		return
	}
	c.ask(func(value string) {
		schema, _ := strconv.ParseUint(value, 10, 32)
		c.call(ReadTemporary{uint32(schema)}, func(r Result) {
			st.KnowsTemporary(uint32(schema), r.Private)
			c.choose()
		})
	}, plan.TemporarySchema)
}

func (c *commit) choose() {
	switch mode := c.s.plan.Mode(); {
	case mode == plan.Everywhere || c.TwoPhase:
		c.everywhere(false)
	case mode == plan.Here:
		c.here(mode)
	default:
		c.ask(func(value string) {
			if w := plan.Wrote(value); w != plan.WroteElse && w != plan.WroteCursor && (w != plan.WroteNothing || !c.s.plan.MayHaveDrawn()) {
				c.written(value)
				return
			}
			c.call(Inspect{}, func(r Result) { c.lastWrites(r.Check) })
		}, c.s.plan.Writes())
	}
}

// lastWrites asks a second time if DDL may have given the block a table that the first question did not name.
func (c *commit) lastWrites(check catalog.Check) {
	c.ask(func(value string) {
		if !strings.HasPrefix(value, string(plan.WroteTable)) && c.s.plan.Unsettled() {
			c.lastWrites(check)
		} else {
			c.written(value)
		}
	}, c.s.plan.LastWrites(check)...)
}

func (c *commit) written(value string) {
	what, xid, _ := strings.Cut(value, " ")
	wrote := plan.Wrote(what)
	mode := c.s.plan.Block.Mode(wrote)
	id, err := strconv.ParseUint(xid, 10, 32)
	switch {
	case mode == plan.Everywhere:
		c.everywhere(wrote == plan.WroteLarge || xid != "")
	case xid == "":
		c.audited(mode, wrote)
	case err != nil:
		c.abort(errNoXID)
	default:
		c.call(Audit{uint32(id)}, func(r Result) {
			if r.OK {
				c.everywhere(true)
			} else {
				c.audited(mode, wrote)
			}
		})
	}
}

var errNoXID = &mtm.Error{Code: "XX000", Msg: "PostgreSQL returned no transaction ID"}

func (c *commit) audited(mode plan.Mode, wrote plan.Wrote) {
	if mode != plan.Sealed {
		c.here(mode)
		return
	}
	c.checkCursors(wrote == plan.WroteCursor, func() { c.ask(func(string) { c.here(mode) }, plan.Seal) })
}

// checkCursors refuses cursors WITH HOLD that may lose writes, if there are any. The deferred triggers must have run.
func (c *commit) checkCursors(has bool, next func()) {
	if !has {
		next()
		return
	}
	c.ask(func(value string) { c.call(CheckCursors{value}, func(Result) { next() }) }, plan.HeldCursors)
}

// here commits on this node alone. PostgreSQL would chain a READ ONLY block to one that was sealed.
func (c *commit) here(mode plan.Mode) {
	s := c.s
	if s.env.Count(PlainCommits); c.forwards && (mode == plan.Here || !c.chain) {
		c.next(outcome{verdict: forward})
		return
	}
	s.ask(func() {
		e := s.result.err
		s.rollback(func() { c.done(outcome{err: e}) })
	}, plan.End)
}

// everywhere commits on all nodes. catalogs: the block may have written one.
func (c *commit) everywhere(catalogs bool) { c.sendLarge(catalogs, c.inspect) }

// inspect finds out whether PostgreSQL shows that it would not prepare the block.
func (c *commit) inspect() {
	st := &c.s.plan.State
	c.call(Inspect{DDL: st.Block.Defines()}, func(r Result) {
		st.NoteEvents(r.Events)
		switch c.inspected = r; {
		case c.Prelude != nil:
			c.distribute(&distribution{})
		case !st.Block.Temporary && !st.Temporary:
			c.doubt()
		default:
			c.ask(func(value string) {
				if value == "open" || value == "" && st.Block.Temporary {
					c.hold()
				} else {
					c.doubt()
				}
			}, st.Unpreparable())
		}
	})
}

// doubt holds the block open if its code may have done what cannot be prepared.
func (c *commit) doubt() {
	prepare := func() { c.distribute(&distribution{suspects: c.s.plan.Block.Suspects()}) }
	step, asks := c.s.plan.Doubt(c.inspected.Events)
	if !asks {
		prepare()
		return
	}
	c.ask(func(value string) {
		if c.s.plan.Holds(value) {
			c.hold()
		} else {
			prepare()
		}
	}, step)
}

func (c *commit) hold() {
	c.ask(func(value string) {
		cursors := value != ""
		c.checkCursors(cursors, func() { c.distribute(&distribution{holds: true, cursors: cursors}) })
	}, plan.BeforeHolding...)
}

func (c *commit) distribute(d *distribution) {
	d.Request, d.inspected = c.Request, c.inspected
	d.next = func(o outcome) {
		if o.answer.err != nil {
			c.s.result = o.answer
			c.abort(o.err)
		} else {
			c.done(o)
		}
	}
	c.s.distribute(d)
}

// abort rolls back the block, whose commit has failed with e before it was prepared. The client's Parse and Bind of the COMMIT are answered
// first: if one of them fails, PostgreSQL would skip the COMMIT.
func (c *commit) abort(e *mtm.Error) {
	s := c.s
	if s.result.shown {
		c.next(outcome{verdict: skipped, err: s.result.err})
		return
	}
	s.ask(func() {
		if s.result.shown {
			c.abort(e)
		} else {
			s.rollback(func() { c.next(outcome{err: e}) })
		}
	})
}

func (c *commit) done(o outcome) {
	if o.err == nil && c.chain && c.s.end.cause == nil && c.s.end.eviction == nil {
		c.s.end.answer = func() { c.next(o) }
		c.s.chain(c.characteristics, func() {
			c.s.end.answer = nil
			c.next(o)
		})
		return
	}
	c.next(o)
}

// chain begins the next block of AND CHAIN.
func (s *Session) chain(characteristics string, next func()) {
	var try func(n int)
	try = func(n int) {
		s.ask(func() {
			switch e := s.result.err; {
			case e == nil:
				s.plan.Block = plan.Block{Chain: characteristics}
				s.plan.Begins()
				s.plan.Observe(plan.Event{Kind: plan.NoSnapshot})
				next()
			case n == tries:
				closer{s}.fail(e)
			default:
				s.rollback(func() { try(n + 1) })
			}
		}, plan.Chain(characteristics))
	}
	try(1)
}
