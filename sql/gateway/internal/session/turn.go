package session

import (
	"cmp"
	"slices"
	"strings"

	"mtm/coordinator/turns"
	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// This file has a transaction wait for its node's turn before its first statement that may collide with another node's (docs/contributing/design-turns.md).

// Turns is how a session takes turns.
type Turns struct {
	Taker func() turns.Taker // is called before the session's first write
	PID   uint32
	Mode  string // the value of turns.Setting at login
}

type turn struct {
	Turns
	taker turns.Taker
	// entered is true from the transaction's request for the turn to its end.
	entered bool
	// kept is true if the transaction has ended, but the session has the turn until its draws are told (untold.go).
	kept    bool
	commits bool // the transaction has begun its commit on all nodes
	colliding
	one [1]plan.Plan // for takeTurn
	// serializable is true if the session's last transaction that may collide may have had that level.
	serializable bool
	savepoint    bool // the transaction has set one, so that it may keep locks after an error
	// touched is true if the session may have changed the setting, which is then read again after any SET. touchedNow is true if the open
	// transaction may have, whose end can change it back.
	touched, touchedNow bool
	readAt              int // the State.SetCount at which Mode was read, or unread
}

const unread = -1

// speech says whether the gateway may run SQL in a session that waits for the turn.
type speech func(next func())

// atOnce is the speech of a session that has no answer outstanding.
func atOnce(next func()) { next() }

var readTurns = plan.Declare("turns", "SELECT pg_catalog.current_setting('"+turns.Setting+"', true)")

// noteRun records whether st, which is about to run, sets a savepoint or may change the setting.
func (s *Session) noteRun(st plan.Statement) {
	t := &s.turn
	if t.savepoint = t.savepoint || st.Kind == statement.Savepoint; s.plan.MaySet(st, turns.Setting) {
		t.touched, t.touchedNow, t.readAt = true, true, unread
	}
}

func (s *Session) collides(p *plan.Plan) bool {
	if !p.MayCollide() {
		return false
	}
	s.turn.serializable = p.Serializable
	return true
}

func (s *Session) anyCollides(plans []plan.Plan) bool {
	for i := range plans {
		if s.collides(&plans[i]) {
			return true
		}
	}
	return false
}

// takeTurn precedes each statement that is not refused. A transaction that has no BEGIN yet, for a procedure's sake, would get one by the gateway's SQL.
func (sc *script) takeTurn() {
	s, p := sc.s, &sc.plan
	if t := &s.turn; !sc.where.Open() || !s.collides(p) {
		if t.entered && (p.Kind == statement.DDL || p.Locks != nil) {
			t.taker.Pauses(t.PID)
		}
		sc.act()
		return
	}
	confirm := func(next func()) { sc.confirm(true, next) }
	if s.pg.Bare() {
		confirm = nil
	}
	s.turn.one[0] = *p
	s.takeTurn(s.turn.one[:], confirm, func(e *mtm.Error) {
		if e == nil && p.Contested() {
			s.plan.Plan(p, p.Statement, p.Where, p.Alone)
			e = p.Refusal
		}
		if e != nil {
			sc.refuse(e)
		} else {
			sc.act()
		}
	})
}

// needsSteps follows the turn for a whole request. It plans the request again, since a statement may now have to be checked, and reports whether
// one is.
func (s *Session) needsSteps() bool {
	checked := false
	for i := range s.request.plans {
		if p := &s.request.plans[i]; p.Contested() && s.collides(p) {
			s.plan.Plan(p, p.Statement, p.Where, p.Alone)
			checked = checked || p.Trial != nil
		}
	}
	return checked
}

// nextTurn ends the turn of a procedure's transaction, and takes that of its next one.
func (c *calling) nextTurn(next func(*mtm.Error)) {
	if c.s.leaveTurn(); c.s.collides(c.plan) {
		c.s.takeTurn([]plan.Plan{*c.plan}, nil, next)
	} else {
		next(nil)
	}
}

// takeTurn calls next when the statements of plans may run, with or without the turn, or with the error that has ended their wait. confirm must
// precede any SQL of the gateway's. If it is nil, none may run, so that only a driver's cancel request and the turn's own limit end the wait.
func (s *Session) takeTurn(plans []plan.Plan, confirm speech, next func(*mtm.Error)) {
	if s.turn.plans, s.turn.need = plans, (turns.Need{}); confirm != nil && !s.turn.entered && s.turnModeUnknown() {
		confirm(func() { s.readTurnMode(func(e *mtm.Error) { s.enterTurn(e, atOnce, next) }) })
	} else {
		s.enterTurn(nil, confirm, next)
	}
}

func (s *Session) turnModeUnknown() bool { return s.turn.touched && s.turn.readAt != s.plan.SetCount }

// beforeBlock precedes a client's BEGIN. The block after a serializable one that has lost is likely a retry, and takes the turn before its snapshot.
// It would otherwise be concurrent with the commits that it waits for, and lose again.
func (s *Session) beforeBlock(p *plan.Plan, next func(*mtm.Error)) {
	c, confirm := &s.conflict, speech(atOnce)
	if s.request.form == plan.Batch {
		confirm = nil // a Sync would close the portal of the BEGIN
	}
	if p.SaysReadOnly() || !s.turn.serializable || !c.retries || !c.lostLately(s.env.Now()) || confirm == nil && s.turnModeUnknown() {
		next(nil)
		return
	}
	c.retries = false
	s.takeTurn(nil, confirm, next)
}

func (s *Session) readTurnMode(next func(*mtm.Error)) {
	s.history.opening = plan.Step{}
	s.ask(func() {
		answer := s.result
		if s.result = (result{}); answer.err == nil {
			s.turn.Mode, s.turn.readAt = answer.value, s.plan.SetCount
		}
		next(plan.Bare(answer.err))
	}, readTurns)
}

// enterTurn is takeTurn once the setting is known, or could not be read because of e.
func (s *Session) enterTurn(e *mtm.Error, confirm speech, next func(*mtm.Error)) {
	t := &s.turn
	mode, invalid := turns.ParseMode(t.Mode)
	// Only the turn's holder makes the transactions of other nodes take their keys, so a locking clause needs it in any mode.
	if e = cmp.Or(e, invalid); e != nil || mode == turns.Off && !(due{s}).locks() {
		next(e)
		return
	}
	if t.taker == nil {
		t.taker = t.Taker()
	}
	t.entered, t.kept, t.commits = true, false, false
	verdict, answered := t.taker.Enter(turns.Request{PID: t.PID, Strict: mode == turns.Strict}, due{s})
	switch {
	case verdict.Standing != turns.Waiting:
		s.plan.Turn = verdict
		for i := range t.plans {
			if p := &t.plans[i]; len(t.plans) == 1 || p.MayCollide() {
				t.run(p)
			}
		}
		next(nil)
	case confirm == nil:
		s.awaitTurn(AwaitTurn{Answered: answered}, nil, next)
	default:
		confirm(func() { s.awaitTurn(AwaitTurn{Answered: answered, MayAsk: true}, atOnce, next) })
	}
}

func (s *Session) awaitTurn(call AwaitTurn, confirm speech, next func(*mtm.Error)) {
	s.call(call, func(r Result) {
		e := r.Err
		if s.result = (result{}); e == nil && s.cancel.byClient {
			e = errCanceled
		}
		if s.end.cause != nil {
			s.then(closer{s}.lost)
			return
		}
		s.enterTurn(e, confirm, next)
	})
}

// leaveTurn follows the end of a transaction.
func (s *Session) leaveTurn() {
	t := &s.turn
	if t.entered || t.kept {
		t.taker.Leave(t.PID, s.history.live)
	}
	if t.touchedNow {
		t.readAt = unread
	}
	t.entered, t.kept, t.commits, t.touchedNow, t.savepoint = false, false, false, false, false
	t.reset()
	s.plan.Turn = turns.Verdict{}
}

// leaveTurnWhenTold is leaveTurn for a transaction whose end is about to be sent.
func (s *Session) leaveTurnWhenTold() {
	t := &s.turn
	if !t.entered && !t.kept || s.Untold().Traits&graph.Shared == 0 {
		s.leaveTurn()
		return
	}
	drew := slices.Clone(t.all)
	t.entered, t.kept = false, false
	s.leaveTurn()
	t.kept, t.all = true, drew
}

// leaveTurnIfOver follows a request. An error has released all locks of a block that has no savepoint.
func (s *Session) leaveTurnIfOver() {
	if s.plan.Status == plan.Idle || s.plan.Status == plan.Failed && !s.turn.savepoint && !s.turn.touchedNow {
		s.leaveTurn()
	} else if t := &s.turn; t.kept {
		t.taker.Leave(t.PID, s.history.live)
		t.kept = false
	}
}

// commitUnderTurn precedes a commit on all nodes.
func (t *turn) commitUnderTurn() {
	if t.commits = t.entered; t.entered {
		t.taker.Commits(t.PID)
	}
}

// Close gives up what the closed session has of its node's turn.
func (s *Session) Close() { s.leaveTurn() }

// noteTag and noteError tell the turn of a statement that may have come second at a row or a key, which its commit would not show.
func (t *turn) noteTag(tag string) {
	if t.entered && strings.HasSuffix(tag, " 0") && plan.Changes(tag) {
		t.taker.Met()
	}
}

func (t *turn) noteError(code string) {
	if t.entered && (code == "23505" || code == "23P01" || code == "23503") {
		t.taker.Met()
	}
}
