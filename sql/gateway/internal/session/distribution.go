package session

import (
	"cmp"
	"strings"
	"time"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/gateway/internal/plan"
)

// distribution is one commit on all nodes. The session asks the node's commit coordinator to admit the commit (a permit, with its GID), runs PREPARE
// TRANSACTION, reports the result to the coordinator, and waits for the cluster's decision. announce is only for a client's own PREPARE TRANSACTION,
// and obey only for a transaction that cannot be prepared, and that the session itself must commit or roll back when told to.
//
//	request → permitted → prepare → (announce →) answered → reported → (obey → held.go) → decided → end
//	              └─────────────────────────────────┴→ notPrepared → end
//
// Session.commit points to the distribution from the grant of the permit until the outcome is known or a failure is reported.
type distribution struct {
	s *Session
	plan.Request
	inspected Result
	suspects  []string
	holds     bool // PostgreSQL would refuse to prepare the transaction, so it is held open
	cursors   bool // the unprepared transaction has a cursor WITH HOLD, whose query runs after the decision, and may be cancelled
	// statement, if not nil, queues a client's autocommit statement that has not run yet. It is called once the commit coordinator has admitted the
	// commit and assigned its GID, so that the statement and PREPARE TRANSACTION reach PostgreSQL in one round trip.
	statement func(next func())
	next      func(outcome)

	gid   mtm.GID
	phase phase
	// since is when the commit got its GID, and later when it began to wait for the cluster's decision. It times the cancelling of a stuck PREPARE
	// TRANSACTION, and the abort of a commit whose client has left.
	since   time.Time
	closing plan.Closing
	slow    slowWatch
	givenUp bool

	restore    []plan.Step // the steps that undo the transaction's SETs if it is aborted
	restorable bool
	// redefined is true if concurrent DDL may have let the transaction advance a sequence, or if serializable access a table, that its commit has not
	// reported to the other nodes. They could then miss a sequence value or a conflict, so the commit fails.
	redefined bool
	prepared  bool // PREPARE TRANSACTION has succeeded, so after an abort the gateway must undo the SETs itself

	setsRole bool // the transaction may have run as another role than the session's

	held
}

// phase says how far a commit on all nodes has come.
type phase uint8

const (
	// permitted means that the commit coordinator has admitted the commit and assigned its GID. That happens in advance for a statement that is sent
	// together with its PREPARE TRANSACTION, so the statement may still be running.
	permitted phase = iota
	preparing       // PREPARE TRANSACTION is next or running, so a conflict no longer cancels the transaction
	// waiting means that the transaction awaits the cluster's decision: prepared or, if PostgreSQL cannot prepare it, still open in the session.
	waiting
)

// history is what the session remembers about its current and recent transactions, such as when one began and which committed last. It serves to rank
// transactions in conflicts, to restart them, and to refuse reads from a stale snapshot.
type history struct {
	// beganAt is when the open transaction began.
	beganAt time.Time
	// onlyBegan is true if the last request was a lone BEGIN. Serializable checks then count the transaction's snapshot from the next request.
	onlyBegan bool
	// opening is the BEGIN of the open transaction, as long as nothing else has run in it, and is zero afterwards. A first statement such as SELECT
	// FOR UPDATE can then be undone by ROLLBACK and this BEGIN, without a savepoint.
	opening plan.Step
	// retreated is when the session last undid a statement such as SELECT FOR UPDATE to release its row locks. A lock wait that was seen earlier is
	// no reason to abort the session.
	retreated time.Time
	committed mtm.GID
	// live is the session's last transaction that may have committed. All nodes must finish it before another session gets this one's cluster-wide
	// locks.
	live mtm.GID

	// staleSnapshot is true if the open transaction may have taken its snapshot while the node was not allowed to serve reads (had no lease). The
	// snapshot may lack commits of other nodes, so the transaction's reads are refused.
	staleSnapshot bool
	// wary is the number of the session's next blocks that get no guess, because one was wrong.
	wary int
}

func (s *Session) distribute(d *distribution) {
	d.s = s
	s.turn.commitUnderTurn()
	// Nothing is sent to PostgreSQL while a cancel request is in flight. Wait for those before the commit coordinator admits this commit, because
	// from then on any delay also holds up changes of cluster membership.
	s.await(forCancels, d.request)
}

func (d *distribution) request() {
	if d.s.end.cause != nil {
		d.s.then(closer{d.s}.lost)
		return
	}
	d.Age = d.age(d.s.env.Now())
	d.s.call(Permit{d.Age, d.Order}, d.permitted)
}

// age returns the timestamp that ranks the transaction in conflicts, where the older one wins: normally that of its commit, or its start if it is
// long-running. A retry keeps its first attempt's. One with table locks or cluster-wide session locks is hard to retry, and is backdated to beat all
// others.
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
	if e := s.conflict.takeCause(s.micros(), now); e != nil {
		// A conflicting remote transaction has asked to abort this one. This is the last chance to do so here; once PREPARE TRANSACTION is sent, the
		// commit protocol decides between the two.
		d.notPrepared(failure(e), false)
		return
	}
	d.phase, s.result, s.out.Calm = preparing, result{}, true
	d.prepare()
}

// close runs the gateway's final statements in the transaction (plan.Closing) and then last, which is usually PREPARE TRANSACTION. It calls next when
// PostgreSQL has answered them all.
func (d *distribution) close(next func(), last ...plan.Step) {
	s := d.s
	d.closing = plan.Closing{GID: d.gid, TwoPhase: d.TwoPhase}
	d.closing.Outdated = d.inspected.Outdated != nil
	steps := append(s.plan.Closing(make([]plan.Step, 0, 4), &d.closing, d.holds), last...)
	asked, known := d.closing.Reach, s.plan.Node.Catalog
	s.run(steps, backend.Gateway, func() { s.sync(backend.Gateway, func() { d.recheck(asked, known, next) }) })
}

// recheck makes the commit fail (d.redefined) if concurrent DDL let the transaction use sequences or tables that it has not reported to the other
// nodes. asked lists those that it examined, according to the cached catalog known, which can be outdated if a statement waited for the DDL.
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
	d.setsRole = d.s.plan.Block.MaySetRole()
	switch {
	case d.holds:
		d.close(d.answered, d.s.plan.Hold(d.gid, d.cursors)...)
	case d.Prelude != nil:
		d.close(d.announce, d.Prelude.Prepare(d.gid)...)
	default:
		d.close(d.answered, plan.Prepare(d.gid))
	}
}

// announce runs after a client's own PREPARE TRANSACTION. That transaction must stay prepared, so announce prepares a second one, whose commit on all
// nodes tells them of the first and its name. The check for serialization conflicts between nodes uses the reads of the client's transaction.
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
			// The other nodes cannot be told of the client's prepared transaction, so its PREPARE TRANSACTION must fail: roll it back. If that fails
			// too, the daemon rolls it back later.
			s.ask(func() { d.notPrepared(failed, s.result.err != nil) }, d.Prelude.Undo(d.gid))
		})
	}, plan.Prepare(d.gid))
}

var errRolledBack = &mtm.Error{Code: "25P02", Msg: "transaction was rolled back"}

func (d *distribution) answered() {
	s, r := d.s, d.s.result
	d.slow, d.phase = slowWatch{}, preparing
	if d.holds && r.err == nil {
		if d.xid, d.hazard = plan.ReadHeld(r.value); d.xid == 0 {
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

// notPrepared tells the node's commit coordinator that the transaction was not prepared, which ends its permission to commit. unknown is true if a
// prepared transaction may be left in PostgreSQL nevertheless.
func (d *distribution) notPrepared(r result, unknown bool) {
	s := d.s
	if r.err == nil {
		r = failure(errRolledBack)
	}
	report := Report{GID: d.gid, Err: r.err, Unknown: unknown}
	if r.err.Code == mtm.CodeNotSupported {
		report.Lessons = s.plan.Refused(r.err, d.suspects, r.value)
	}
	s.commit = nil
	s.call(report, func(Result) { d.end(outcome{err: r.err, answer: r}) })
}

func (d *distribution) reported(r Result) {
	s := d.s
	if s.env.Count(Prepared); r.Err != nil {
		s.Jobs().Warn(r.Err)
	}
	// Drop any request to abort the transaction for a conflicting remote one: only the cluster's decision can abort it now.
	d.phase, d.since, s.conflict.cause = waiting, s.env.Now(), nil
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
	s, e := d.s, d.s.explainLoss(d.explain(r.Err))
	s.commit, s.out.Leased = nil, false // the outcome is final, so the client may learn it even if the node may no longer serve reads
	s.conflict.noteOutcome(d.Age, e, s.env.Now())
	if e == nil || !mtm.SafeToRetry(e) {
		s.history.live = d.gid
	}
	if e == nil {
		s.history.committed = d.gid
		s.untold.committed()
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
			d.disclose(o)
		}
	})
}

// disclose ends the commit. It first adds the quoted rows to the error's DETAIL, if the client may read them.
func (d *distribution) disclose(o outcome) {
	s, answer, mayRead := d.s, d.s.result, plan.MayRead(o.err)
	if mayRead == nil || d.setsRole || s.end.cause != nil {
		d.next(o)
		return
	}
	s.end.answer = func() { d.next(o) }
	s.ask(func() {
		if s.result.err == nil && s.result.value == "t" {
			o.err = o.err.WithRows()
		}
		s.rollback(func() {
			s.result, s.end.answer = answer, nil
			d.next(o)
		})
	}, mayRead...)
}

// restoreSettings undoes the SETs of a transaction that the cluster has aborted, which its PREPARE TRANSACTION had made permanent. It ends the
// session if it cannot. A cancel request can interrupt the restoring statements, so they are tried up to left times.
func (d *distribution) restoreSettings(o outcome, left int) {
	s, answer := d.s, d.s.result
	switch {
	case !d.restorable || left == 0:
		closer{s}.fail(plan.ErrSettingsKept(o.err))
	case d.restore == nil:
		d.disclose(o)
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

// giveUp requests that the cluster abort the commit in progress, if it is not decided yet. The client has cancelled or disconnected.
func (d *distribution) giveUp() { d.givenUp, d.s.cancel.signals.GiveUp = true, d.gid }

// beyondAbort reports whether the transaction has finished its statements. A conflict then no longer cancels it here; the commit protocol aborts one
// of the two.
func (d *distribution) beyondAbort() bool { return d.phase != permitted || d.s.result.done }

// stuckAfter is the minimum time for which a PREPARE TRANSACTION may block another transaction before it can be cancelled.
const stuckAfter = 300 * time.Millisecond

// stuck reports whether PREPARE TRANSACTION is taking too long. It runs deferred triggers, which may wait for a lock that an idle client holds.
func (d *distribution) stuck(now time.Time) bool {
	s := d.s
	return d.phase != waiting && d.beyondAbort() && s.pg.Syncs() > 0 && s.result.tag != tagPrepared && now.Sub(d.since) > s.env.Pace().slow(stuckAfter)
}

// goneAfter is how long a commit whose client has disconnected waits for its outcome, before the session asks the cluster to abort it.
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
