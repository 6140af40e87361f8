package session

import (
	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/reply"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// check starts to process the client's buffered messages: it checks that the node may run them, plans their statements, and chooses how to send them
// to PostgreSQL. e says why the buffering stopped.
func (s receiver) check(e end) {
	r := &s.request
	if r.end = e; e == atSync {
		s.env.Count(Statements)
	}
	if r.form != plan.Batch {
		for _, st := range r.stmts {
			shadow(st, s.names.statements[st.Prepares])
		}
	}
	if s.plan.Node.Lags {
		s.catchUp()
	} else {
		s.admitAll()
	}
}

func (s receiver) admitAll() {
	r := &s.request
	if r.form != plan.Batch && r.stmts[0].Statement != plan.Empty.Statement && s.conflict.mustReport(r.stmts[0], s.plan.Status) {
		if first := r.stmts[0]; first.EndsBlock() {
			newScript(s.Session).start()
		} else {
			s.refuse(s.conflict.takeUnreported(first, s.plan.Status))
		}
		return
	}
	// SQL's EXECUTE can run a statement that a Parse message has prepared. Record that statement's contents, so that its side effects are predicted.
	for _, st := range r.stmts {
		if st.Query != nil && st.Query.Executes != "" && s.names.statements[st.Query.Executes] != nil {
			s.plan.Prepares(s.names.statements[st.Query.Executes].Body)
		}
	}
	s.admitRequest(s.bound.planAll)
}

// admission returns what the node must confirm before it runs stmts, such as that it may serve reads or accept writes. The result is zero if no check
// is needed.
func (s *Session) admission(stmts []plan.Statement, where plan.Place) (a Admit) {
	for _, st := range stmts {
		if where == plan.FailedOne && !st.Controls() {
			continue
		}
		if where != plan.FailedOne && st.Admits() {
			a.Lease, a.Write = true, a.Write || st.Kind != statement.Read && st.Kind != statement.FinishPrepared && st.Kind != statement.Unknown
			a.DDL = a.DDL || st.Kind == statement.DDL
		}
		if where != plan.FailedOne && s.plan.Node.DiskFull {
			a.Space = max(a.Space, s.plan.SpaceOf(st))
		}
		where, a.Catalog = plan.Explicit, a.Catalog || s.plan.NeedsCatalog(st)
	}
	return a
}

// admit asks whether the node may run a statement, such as a read or a write, and calls next with the refusal, or with nil. A result must still be
// current when the client receives it, and the node may be cut off from the cluster in between. The node's lease, a majority's permission to serve
// reads, is therefore checked now, and again before each write of the response.
func (s *Session) admit(a Admit, next func(*mtm.Error)) {
	if a == (Admit{}) {
		next(nil)
		return
	}
	s.call(a, func(r Result) {
		if s.out.Leased = s.out.Leased || r.OK; s.end.cause != nil {
			s.then(closer{s}.lost)
			return
		}
		next(r.Err)
	})
}

// planAll decides how to handle each statement of the request, such as forwarding or refusing it. denied, if not nil, is the error for reads and
// writes, because the node may lack commits or accepts no writes.
func (s receiver) planAll(denied *mtm.Error) {
	r := &s.request
	binds := 0
	for i := range r.messages {
		if r.messages[i].typ == 'B' {
			binds++
		}
	}
	r.plans = s.plan.PlanAll(r.plans, r.form, r.stmts, len(r.stmts) == 1 && binds <= 1 && r.end == atSync && r.script == nil)
	s.vet(0, s.denial(denied))
}

// vet refuses the request's statements from index first on if they are unsupported or the node may not serve them. It also runs the gateway's work
// that must precede the request (Plan.Early), as for LISTEN. In a simple Query, one refusal rejects all statements before any has run.
func (s receiver) vet(first int, denied *mtm.Error) {
	r := &s.request
	for i := first; i < len(r.plans); i++ {
		switch p := &r.plans[i]; {
		case p.Action == plan.Refuse && r.form == plan.Query:
			s.refuseQuery(p.Refusal)
			return
		case p.Action == plan.Refuse, p.Where == plan.FailedOne:
		case denied != nil && p.Admits():
			s.veto(i, denied)
			return
		case p.Early != nil:
			s.call(Run{p.Early}, func(result Result) {
				if result.Err != nil {
					s.veto(i, result.Err)
				} else {
					s.vet(i+1, denied)
				}
			})
			return
		}
	}
	s.route()
}

// veto refuses the request's i-th statement with e. A simple Query is refused as a whole.
func (s receiver) veto(i int, e *mtm.Error) {
	if s.request.form == plan.Query {
		s.refuse(e)
		return
	}
	s.request.vetoes = map[int]*mtm.Error{i: e}
	s.route()
}

func (s receiver) route() {
	r := &s.request
	way := plan.Stepwise
	if unreported := r.form == plan.Batch && s.conflict.unreportedError != nil && s.plan.Status == plan.InBlock; r.script == nil && r.end == atSync && r.vetoes == nil && !unreported {
		way = s.plan.Way(r.form, r.plans, s.plan.Status == plan.Idle && len(r.plans) > 0 && r.repeatable())
	}
	if n := len(r.stmts); r.form == plan.Query && n > 1 && s.plan.Settings.Doubts(r.stmts[0].Source, n) {
		way = plan.Stepwise // PostgreSQL can then check that each piece is one statement (sendQuery)
	}
	switch {
	case way == plan.Wrapped, s.exposesWrites(way):
		startWrapped(s.Session)
	case way == plan.Forward && s.plan.Status == plan.InBlock && s.anyCollides(r.plans):
		s.takeTurn(r.plans, atOnce, s.forward)
	case way != plan.Stepwise:
		direct{s.Session, way}.start()
	case len(r.plans) == 1 && r.plans[0].Alone && r.plans[0].Action == plan.Replace && r.vetoes == nil && r.messages[len(r.messages)-1].to == 1:
		direct{s.Session, way}.replace()
	case r.script == nil:
		newScript(s.Session).start()
	default:
		r.script.start()
	}
}

// forward sends a request in the client's block, unless its wait for the turn has failed with e.
func (s receiver) forward(e *mtm.Error) {
	switch {
	case e != nil:
		s.refuse(e)
	case s.needsSteps():
		newScript(s.Session).start()
	default:
		direct{s.Session, plan.Forward}.start()
	}
}

// refuse answers a request with e.
func (s receiver) refuse(e *mtm.Error) {
	s.env.Count(Refused)
	s.fail(e)
	s.finish()
}

// fail answers the next statement with the error e. An open block is aborted, as it would be by an error from PostgreSQL.
func (s *Session) fail(e *mtm.Error) {
	if s.pg.Idle() && !s.plan.Began && s.end.cause == nil {
		s.tell(e)
	} else {
		s.pg.AddError(e, backend.Client)
	}
}

// tell sends the client an error directly, without making PostgreSQL's transaction fail.
func (s *Session) tell(e *mtm.Error) {
	s.out.Hold(reply.None)
	s.out.Add(wire.AppendError(nil, 'E', "ERROR", e))
}

// tellCommitFailed reports the failed commit of a block that the gateway opened on the client's behalf. If e comes from PostgreSQL, the response
// mimics a failed deferred constraint: the client gets the rows, and the CommandComplete of an Execute, but not that of a Query's last statement.
// If the cluster refused the commit, the client gets no results.
func (s *Session) tellCommitFailed(e *mtm.Error) {
	if !fromPostgreSQL(e) {
		s.out.DropResults()
	} else if s.request.form == plan.Query {
		s.out.DropLastComplete()
	}
	s.tell(e)
}

func fromPostgreSQL(e *mtm.Error) bool {
	_, raw := e.Err.(wire.RawError)
	return raw
}

// finish ends the request, once PostgreSQL has answered all of it.
func (s *Session) finish() {
	s.in.abandon()
	s.sync(backend.Exposed, s.bound.finished)
}

func (s receiver) finished() {
	if r := &s.request; len(r.finally) > 0 {
		job := r.finally[0]
		r.finally = r.finally[1:]
		s.call(Run{job}, func(Result) { s.finish() })
		return
	}
	if s.tellDraws(s.plan.Status == plan.Idle || s.plan.Status == plan.Failed && !s.turn.savepoint, s.finish) {
		return
	}
	if s.leaveTurnIfOver(); s.restTurn(s.finish) {
		return
	}
	s.out.Hold(reply.None)
	if s.request.apart {
		s.request.skipped = s.out.Failed()
	} else {
		if value := s.plan.ReportReadOnly(); value != "" {
			s.out.Add(wire.AppendParameter(nil, plan.Guard, value))
		}
		s.out.Add(wire.AppendReady(make([]byte, 0, 6), byte(s.plan.Status)))
	}
	s.request.reset()
	s.then(s.bound.receive)
}
