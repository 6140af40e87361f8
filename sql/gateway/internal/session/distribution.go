package session

import (
	"cmp"
	"strconv"
	"strings"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/gateway/internal/plan"
)

// distribution is one commit on all nodes, from its permit to its outcome.
//
//	request → permitted → prepare → (announce →) answered → reported → (obey → held.go) → decided → end
//	              └─────────────────────────────────┴→ notPrepared → end
//
// Session.commit points to it from permitted until it has its outcome, or has reported its failure.
type distribution struct {
	s *Session
	plan.Request
	inspected Result
	suspects  []string
	holds     bool // PostgreSQL would not prepare the transaction
	cursors   bool // and it has declared a cursor WITH HOLD
	// statement, if not nil, adds what the transaction runs. PREPARE TRANSACTION goes out in the same write.
	statement func(next func())
	next      func(outcome)

	gid     mtm.GID
	phase   phase
	since   time.Time // of the permit; while waiting, of the report
	closing plan.Closing
	slow    slowWatch
	givenUp bool

	restore    []plan.Step // take back the transaction's SETs
	restorable bool
	redefined  bool // see recheck
	prepared   bool // PostgreSQL has prepared it, and so has kept them

	held
}

// phase says how far a distribution has come.
type phase uint8

const (
	permitted phase = iota // the statement runs
	preparing              // all that precedes PREPARE TRANSACTION is done
	waiting                // the transaction is reported as prepared or held open
)

// history is what the session keeps of its transactions.
type history struct {
	beganAt   time.Time // of the open one
	onlyBegan bool      // the last request was a BEGIN alone, which takes no snapshot
	opening   plan.Step // begins the open block anew, while that has run nothing; else zero
	retreated time.Time // when a run of a trial was last undone
	committed mtm.GID
	live      mtm.GID // the last that committed, or may have

	staleSnapshot bool // the open transaction may have taken a snapshot without a lease
}

func (s *Session) distribute(d *distribution) {
	d.s = s
	s.await(forCancels, d.request) // not with the permit in hand
}

func (d *distribution) request() {
	if d.s.end.cause != nil {
		d.s.then(closer{d.s}.lost)
		return
	}
	d.Age = d.age(d.s.env.Now())
	d.s.call(Permit{d.Age, d.Order}, d.permitted)
}

// age is that with which the transaction commits. A retry keeps that of its first try. Long work counts from its beginning, and what cannot
// easily be tried again has a head start.
func (d *distribution) age(now time.Time) uint64 {
	s, c := d.s, &d.s.conflict
	age := cmp.Or(d.Age, uint64(now.UnixMicro()))
	switch start := min(age, uint64(s.history.beganAt.UnixMicro())); {
	case !s.plan.Began:
	case s.plan.Block.LocksTables() || s.plan.Node.LastingLocks:
		if c.lostLately(now) {
			start = min(start, mtm.StartOf(c.since, start))
		}
		age = start - mtm.HeadStart
	case now.Sub(s.history.beganAt) >= s.env.Pace().Long():
		age = start
	}
	if c.lostLately(now) {
		return min(age, c.since)
	}
	return age
}

func (d *distribution) permitted(r Result) {
	s, now := d.s, d.s.env.Now()
	if r.Err != nil {
		if s.end.cause != nil {
			s.then(closer{s}.lost)
			return
		}
		if s.conflict.aborting() {
			r.Err = s.conflict.takeCause(d.Age, now)
		}
		d.next(outcome{err: r.Err, answer: failure(r.Err)})
		return
	}
	s.commit, d.gid, d.since = d, r.GID, now
	if d.statement != nil {
		d.slow.start(now, s.env.Pace())
		d.statement(d.prepare)
		return
	}
	if e := s.conflict.takeCause(s.micros(), now); e != nil { // from here on it is too late for an abort
		d.notPrepared(failure(e), false)
		return
	}
	d.phase, s.result, s.out.Calm = preparing, result{}, true
	d.prepare()
}

// close runs the transaction's Closing and then last, and waits for the answers.
func (d *distribution) close(next func(), last ...plan.Step) {
	s := d.s
	d.closing = plan.Closing{GID: d.gid, TwoPhase: d.TwoPhase}
	steps := append(s.plan.Closing(make([]plan.Step, 0, 4), &d.closing, d.inspected.Check, d.holds), last...)
	asked, known := d.closing.Reach, s.plan.Node.Catalog
	s.run(steps, backend.Gateway, func() { s.sync(backend.Gateway, func() { d.recheck(asked, known, next) }) })
}

// recheck notes whether the Closing, which went by known, has asked about too few relations: a statement may have waited for DDL.
func (d *distribution) recheck(asked *plan.Reach, known *catalog.Snapshot, next func()) {
	s := d.s
	if s.result.err != nil || !asked.Listed || asked.Defines || known.Settled() {
		next()
		return
	}
	answer := s.result
	d.slow, d.phase = slowWatch{}, preparing
	s.call(Settle{}, func(Result) {
		s.result = answer
		d.redefined = d.redefined || s.plan.Outgrown(asked, strings.HasPrefix(answer.value, plan.AccessPrefix))
		next()
	})
}

func (d *distribution) prepare() {
	d.restore, d.restorable = d.s.plan.RestoreSettings()
	switch {
	case d.holds:
		d.close(d.answered, plan.Hold(d.gid)...)
	case d.Prelude != nil:
		d.close(d.announce, d.Prelude.Prepare(d.gid)...)
	default:
		d.close(d.answered, plan.Prepare(d.gid))
	}
}

// announce follows the client's own PREPARE TRANSACTION. The announcement is certified for the client's transaction.
func (d *distribution) announce() {
	s, first := d.s, d.s.result
	if first.tag != tagPrepared {
		d.notPrepared(first, false)
		return
	}
	s.result, d.prepared = result{}, true
	s.add(backend.Gateway, d.Prelude.Announce(d.gid)...)
	d.close(func() {
		if s.result.tag == tagPrepared {
			s.result.value = first.value
			d.answered()
			return
		}
		failed := failure(plan.Bare(cmp.Or(s.result.err, errRolledBack)))
		s.rollback(func() {
			s.ask(func() { d.notPrepared(failed, s.result.err != nil) }, d.Prelude.Undo(d.gid)) // or else the daemon undoes it
		})
	}, plan.Prepare(d.gid))
}

var errRolledBack = &mtm.Error{Code: "25P02", Msg: "transaction was rolled back"}

func (d *distribution) answered() {
	s, r := d.s, d.s.result
	d.slow, d.phase = slowWatch{}, preparing
	if d.holds && r.err == nil {
		if d.xid, _ = strconv.ParseUint(r.value, 10, 64); d.xid == 0 {
			r = failure(errNoXID)
		}
	}
	switch report := (Report{GID: d.gid}); {
	case d.redefined && r.err == nil:
		d.xid, d.prepared = 0, !d.holds
		d.notPrepared(failure(plan.ErrRedefined), d.prepared)
	case d.xid != 0:
		s.call(Held{d.gid, d.xid}, d.reported)
	case r.tag == tagPrepared:
		d.prepared = true
		if prepared := d.closing.Prepared; prepared != nil {
			report.Before = func() *mtm.Error { return prepared(r.value) }
		}
		s.call(report, d.reported)
	default:
		d.notPrepared(r, false)
	}
}

// notPrepared answers the permit. unknown: something may be left prepared.
func (d *distribution) notPrepared(r result, unknown bool) {
	s := d.s
	if r.err == nil {
		r = failure(errRolledBack)
	}
	report := Report{GID: d.gid, Err: r.err, Unknown: unknown}
	if r.err.Code == mtm.CodeNotSupported {
		report.Lessons = s.plan.Refused(r.err, d.suspects, r.value, d.inspected.OK)
	}
	s.commit = nil
	s.call(report, func(Result) { d.end(outcome{err: r.err, answer: r}) })
}

func (d *distribution) reported(r Result) {
	s := d.s
	if s.env.Count(Prepared); r.Err != nil {
		s.Jobs().Warn(r.Err)
	}
	d.phase, d.since, s.conflict.cause = waiting, s.env.Now(), nil // an abort came too late
	if s.cancel.byClient {
		d.giveUp()
	}
	if d.holds {
		s.await(forOrder, d.obey)
	} else {
		d.awaitOutcome()
	}
}

func (d *distribution) awaitOutcome() {
	d.xid = 0
	d.s.call(Outcome{d.gid, d.since}, d.decided)
}

func (d *distribution) decided(r Result) {
	s, e := d.s, d.explain(r.Err)
	s.commit, s.out.Leased = nil, false // what is decided is decided: its answer is no read
	s.conflict.noteOutcome(d.gid, d.Age, e, s.env.Now())
	if e == nil || !mtm.SafeToRetry(e) {
		s.history.live = d.gid
	}
	if e == nil {
		s.history.committed = d.gid
		s.env.Count(Committed)
	} else {
		s.env.Count(Aborted)
	}
	d.end(outcome{err: e, held: d.holds})
}

func (d *distribution) end(o outcome) {
	d.s.chores(0, func() {
		d.s.out.Calm = false
		if o.err != nil && d.prepared && d.s.end.cause == nil {
			d.restoreSettings(o, tries)
		} else {
			d.next(o)
		}
	})
}

// restoreSettings takes back the SETs of a transaction that has failed, or ends the session. A cancel request can hit a try.
func (d *distribution) restoreSettings(o outcome, left int) {
	s, answer := d.s, d.s.result
	switch {
	case !d.restorable || left == 0:
		closer{s}.fail(plan.ErrSettingsKept(o.err))
	case d.restore == nil:
		d.next(o)
	default:
		s.end.answer = func() { d.next(o) }
		s.ask(func() {
			failed := s.result.err != nil
			s.rollback(func() {
				if s.result, s.end.answer = answer, nil; failed {
					d.restoreSettings(o, left-1)
				} else {
					d.next(o)
				}
			})
		}, d.restore...)
	}
}

// giveUp has the commit aborted, if that is still possible.
func (d *distribution) giveUp() { d.givenUp, d.s.cancel.signals.GiveUp = true, d.gid }

// beyondAbort reports whether the transaction has done all that it does.
func (d *distribution) beyondAbort() bool { return d.phase != permitted || d.s.result.done }

// stuckAfter is how long PREPARE TRANSACTION may be in somebody's way, at least.
const stuckAfter = 300 * time.Millisecond

// stuck reports whether PREPARE TRANSACTION takes long: deferred triggers run in it, and may wait for a client that idles.
func (d *distribution) stuck(now time.Time) bool {
	s := d.s
	return d.phase != waiting && d.beyondAbort() && s.pg.Syncs() > 0 && s.result.tag != tagPrepared && now.Sub(d.since) > s.env.Pace().slow(stuckAfter)
}

// goneAfter is how long a commit waits for its outcome before it is given up for a client that has gone.
const goneAfter = 30 * time.Millisecond

func (d *distribution) deadline() time.Time {
	if d.phase == waiting && d.s.in.gone && !d.givenUp {
		return d.since.Add(goneAfter)
	}
	return d.slow.due
}

func (d *distribution) tick(now time.Time, unread bool) {
	switch due := d.deadline(); {
	case due.IsZero() || now.Before(due):
	case d.phase == waiting:
		d.giveUp()
	default:
		d.slow.tick(d.s, now, unread)
	}
}
