package session

import (
	"strconv"
	"strings"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/gateway/internal/plan"
)

// commit commits the open block: on this node alone if it has written nothing that is replicated, else on all nodes. It serves every COMMIT
// of both protocols, and the blocks that the gateway has begun. The statements before it must have been answered.
//
//	classify → written → audited → here ─────────→ done
//	    └─────────┴─────────┴→ everywhere → (large →) doubt → (hold →) distribution → done
//
// The upper row finds out what the block wrote, checks its writes to system catalogs, and commits locally. The lower row sends any changes to large
// objects, checks whether PostgreSQL can prepare the block (doubt), readies it to stay open if not (hold), and runs the commit protocol
// (distribution). PostgreSQL is queried only for what the statements' command tags do not show. Any error leads to abort. A client's block that
// seems to have only read takes a short cut from classify to done (guess).
type commit struct {
	s *Session
	plan.Request
	chain    bool // the client said COMMIT AND CHAIN
	forwards bool // the client sent a COMMIT, which can simply be forwarded if the commit is local
	next     func(outcome)

	characteristics string
	inspected       Result
}

// outcome is how a commit has ended.
type outcome struct {
	verdict verdict
	err     *mtm.Error
	// held is true if PostgreSQL could not prepare the transaction, so that it stayed open while the other nodes prepared its changes. A later run of
	// the same statement is then not sent together with PREPARE TRANSACTION.
	held   bool
	answer result // the response to a failed PREPARE TRANSACTION
}

type verdict uint8

const (
	// The zero verdict means that the transaction has been committed or, if the outcome has an error, rolled back. The caller must send the client the
	// CommandComplete or that error.
	_ verdict = iota
	// forward means that the client's transaction has nothing to replicate and is still open, so the caller must forward the client's COMMIT.
	forward
	// skipped means that the COMMIT was not carried out, because the client's Parse or Bind of it has failed. The client has that error, and its
	// transaction block stays open in the failed state.
	skipped
)

func (s *Session) commitBlock(c commit) {
	s.history.opening = plan.Step{}
	if c.s = s; c.chain && !s.plan.OnlyReads() {
		// Read the transaction's modes for AND CHAIN now. The commit may make it READ ONLY, to keep cursors and triggers from writing too late for
		// replication, and the next transaction must not inherit that.
		c.ask(func(value string) {
			c.characteristics = value
			c.classify()
		}, plan.Characteristics)
		return
	}
	c.classify()
}

// ask runs steps, and passes their result to next. If a step fails, ask aborts the commit instead.
func (c *commit) ask(next func(value string), steps ...plan.Step) {
	c.s.ask(func() {
		if r := c.s.result; r.err != nil {
			c.abort(r.err)
		} else {
			next(r.value)
		}
	}, steps...)
}

// call has a blocking operation performed outside the state machine, such as a catalog lookup, and passes the result to next. If the operation fails,
// the commit is aborted instead.
func (c *commit) call(call Call, next func(Result)) {
	c.s.call(call, func(r Result) {
		if r.Err != nil {
			c.abort(r.Err)
		} else {
			next(r)
		}
	})
}

// classify reloads the session's temporary objects if they may have changed, and then chooses between a local and a cluster-wide commit.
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
	case c.forwards && !c.chain && c.s.guesses():
		c.chores(plan.BeforeLocalCommit, 0, c.guess)
	default:
		c.ask(func(value string) {
			if w := plan.Wrote(value); w != plan.WroteElse && w != plan.WroteCursor && (w != plan.WroteNothing || !c.s.plan.MayHaveDrawn()) {
				c.written(value)
				return
			}
			c.call(Inspect{}, func(r Result) {
				switch {
				case r.Outdated == nil:
					c.lastWrites()
				case plan.Wrote(value) == plan.WroteNothing:
					c.written(value)
				default:
					c.abort(r.Outdated)
				}
			})
		}, c.s.plan.Writes())
	}
}

// waryFor is how many blocks of a session get no guess after a wrong one, which costs an error in PostgreSQL's log.
const waryFor = 1000

func (s *Session) guesses() bool {
	if s.history.wary > 0 {
		s.history.wary--
		return false
	}
	return s.plan.Guesses()
}

// guess commits on this node alone in one round trip, unless the block may have written. PostgreSQL then skips the COMMIT, and the commit starts over.
func (c *commit) guess() {
	s := c.s
	s.ask(func() {
		switch r := s.result; {
		case r.err == nil:
			s.env.Count(PlainCommits)
			s.untold.committed()
			s.rollback(func() { c.done(outcome{}) })
		case r.err.Code == plan.CodeWrongGuess && !r.shown && s.plan.Status == plan.Failed:
			s.history.wary, c.forwards = waryFor, false // UndoGuess may replace the portal of the client's COMMIT
			c.ask(func(string) { c.choose() }, plan.UndoGuess...)
		default:
			c.abort(r.err)
		}
	}, plan.CommitGuessed...)
}

// lastWrites runs the deferred triggers, and asks PostgreSQL whether the transaction wrote a replicated table, and so must commit on all nodes. It
// first checks only the tables that the code names. If concurrent DDL, such as a new trigger, may have added others, it asks again by pg_locks.
func (c *commit) lastWrites() {
	c.ask(func(value string) {
		if !strings.HasPrefix(value, string(plan.WroteTable)) && c.s.plan.Unsettled() {
			c.lastWrites()
		} else {
			c.written(value)
		}
	}, c.s.plan.LastWrites()...)
}

func (c *commit) written(value string) {
	what, xid, _ := strings.Cut(value, " ")
	wrote := plan.Wrote(what)
	mode := c.s.plan.Block.Mode(wrote)
	switch {
	case mode == plan.Everywhere:
		c.everywhere(wrote == plan.WroteLarge || xid != "")
	case xid == "" && mode == plan.Sealed && c.s.plan.MayHaveEmitted():
		c.ask(func(xid string) { c.audit(xid, mode, wrote) }, plan.TransactionID)
	default:
		c.audit(xid, mode, wrote)
	}
}

// audit has the WAL of transaction xid, if that is not empty, decide whether it may commit on this node alone.
func (c *commit) audit(xid string, mode plan.Mode, wrote plan.Wrote) {
	switch id, err := strconv.ParseUint(xid, 10, 32); {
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
	seal := func(bool) { c.ask(func(string) { c.here(mode) }, plan.Seal) }
	if wrote == plan.WroteCursor {
		c.checkCursors(seal)
	} else {
		seal(false)
	}
}

// checkCursors aborts the commit if the query of a cursor WITH HOLD may try to write and trap the error. That query may run when the gateway has
// made the transaction read-only, so the write would be lost silently. Otherwise it tells next whether the query may use other cursors. The
// deferred triggers must have run.
func (c *commit) checkCursors(next func(movesCursors bool)) {
	c.ask(func(value string) {
		c.s.call(CheckCursors{value}, func(r Result) {
			if r.Err == nil || r.Err == catalog.ErrMovesCursors {
				next(r.Err != nil)
			} else {
				c.abort(r.Err)
			}
		})
	}, plan.HeldCursors)
}

// here commits on this node alone. If the gateway has made the block READ ONLY to prevent writes during COMMIT (plan.Sealed), a COMMIT AND CHAIN is
// not forwarded, because the next block would be READ ONLY too. The gateway then sends its own COMMIT and BEGIN.
func (c *commit) here(mode plan.Mode) {
	c.chores(plan.BeforeLocalCommit, 0, func() { c.endHere(mode) })
}

// chores lets the features, from index first on, delay or refuse the commit.
func (c *commit) chores(at plan.Moment, first int, next func()) {
	for i, f := range c.s.plan.Features[first:] {
		if job := f.Chore(&c.s.plan.State, at); job != nil {
			c.call(Run{job}, func(Result) { c.chores(at, first+i+1, next) })
			return
		}
	}
	next()
}

func (c *commit) endHere(mode plan.Mode) {
	s := c.s
	s.untold.committed()
	if s.env.Count(PlainCommits); c.forwards && (mode == plan.Here || !c.chain) {
		c.next(outcome{verdict: forward})
		return
	}
	s.ask(func() {
		e := s.result.err
		s.rollback(func() { c.done(outcome{err: e}) })
	}, plan.End)
}

// everywhere commits on all nodes. catalogs is true if the block may have written a system catalog, so that it is first searched for changed large
// objects.
func (c *commit) everywhere(catalogs bool) {
	c.chores(plan.BeforeClusterCommit, 0, func() { c.sendLarge(catalogs, c.inspect) })
}

// inspect checks whether temporary objects or cursors would make PostgreSQL refuse to prepare the transaction. If so, it stays open while the other
// nodes prepare its changes, and ends with a plain COMMIT once the cluster has decided.
func (c *commit) inspect() {
	st := &c.s.plan.State
	c.call(Inspect{DDL: st.Block.Defines()}, func(r Result) {
		st.NoteEvents(r.Events)
		switch c.inspected = r; {
		case r.Outdated != nil && c.Order == nil:
			c.abort(r.Outdated)
		case c.Prelude != nil:
			c.distribute(&distribution{})
		case st.Block.Temporary:
			c.hold()
		case !st.Temporary:
			c.doubt()
		default:
			c.ask(func(value string) {
				if value == "open" {
					c.hold()
				} else {
					c.doubt()
				}
			}, st.Unpreparable())
		}
	})
}

// doubt prepares the transaction, unless a query shows that its functions or triggers may have done something that PostgreSQL cannot prepare, such as
// NOTIFY. It then stays open while the other nodes prepare its changes, and ends with a plain COMMIT once the cluster has decided.
func (c *commit) doubt() {
	step, asks := c.s.plan.Doubt(c.inspected.Events)
	if !asks {
		c.prepare()
		return
	}
	c.ask(func(value string) {
		if c.s.plan.Holds(value) {
			c.hold()
		} else {
			c.prepare()
		}
	}, step)
}

func (c *commit) prepare() { c.distribute(&distribution{suspects: c.s.plan.Block.Suspects()}) }

// hold does what could make the COMMIT of a held-open transaction fail, while the transaction can still be aborted.
func (c *commit) hold() {
	c.ask(func(value string) {
		switch found := plan.ReadSurvey(value); {
		case found.Serializable:
			c.prepare()
		// A procedure's hook runs with a superuser's rights, which must not reach a user's foreign server.
		case c.s.calling == nil && c.s.plan.Block.MayUseForeign():
			c.ask(func(string) { c.holdCursors(found) }, plan.PingForeign)
		default:
			c.holdCursors(found)
		}
	}, c.s.plan.BeforeHolding()...)
}

func (c *commit) holdCursors(found plan.Survey) {
	if !found.Cursors {
		c.distribute(&distribution{holds: true})
		return
	}
	c.checkCursors(func(movesCursors bool) {
		if found.Writable && !movesCursors && c.s.calling == nil {
			c.runCursors()
		} else {
			c.ask(func(string) { c.distribute(&distribution{holds: true, cursors: true}) }, plan.BeforeLateCursors...)
		}
	})
}

func (c *commit) distribute(d *distribution) {
	if !d.holds && c.s.plan.TracksOrigin() {
		c.abort(plan.ErrOriginPrepared)
		return
	}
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

// abort rolls back a transaction whose commit has failed with e before it was prepared. It first waits for the responses to the client's Parse and
// Bind of the COMMIT: if one fails, PostgreSQL would have skipped the COMMIT, so the transaction must stay open in the failed state.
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

// chain begins the next block of an AND CHAIN. It retries a failed BEGIN, and ends the session if that keeps failing.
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
