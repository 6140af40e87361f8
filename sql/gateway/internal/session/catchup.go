package session

import (
	"slices"

	"mtm"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// catchUp has the messages wait for a node that lags. Not only a statement takes a snapshot: a Parse, a Bind and a deferred trigger do too.
// So if the wait fails, none of them is sent.
func (s receiver) catchUp() {
	r := &s.request
	mayRead := func(st plan.Statement) bool {
		return st.Kind != statement.Begin && st.Kind != statement.Rollback && st.Kind != statement.Savepoint
	}
	if !slices.ContainsFunc(r.stmts, mayRead) && !slices.ContainsFunc(r.messages, func(m message) bool { return m.prepared != nil && mayRead(m.prepared.Statement) }) {
		s.admitAll()
		return
	}
	alone := s.plan.Status == plan.Idle && r.script == nil && r.end == atSync
	needed := slices.ContainsFunc(r.stmts, func(st plan.Statement) bool { return st.Admits() || st.Controls() })
	s.call(CatchUp{Optional: alone && !needed}, func(result Result) {
		switch {
		case s.end.cause != nil:
			s.then(closer(s).lost)
		case result.Err == nil:
			s.admitAll()
		case s.conflict.aborting():
			s.refuseAll(s.conflict.takeCause(s.micros(), s.env.Now()))
		default:
			s.refuseAll(result.Err)
		}
	})
}

// refuseAll answers the first message with e. The rest of the request is skipped.
func (s receiver) refuseAll(e *mtm.Error) {
	switch r := &s.request; {
	case r.form == plan.Batch:
		if r.script == nil {
			newScript(s.Session)
		}
		r.script.at = 0
		r.script.refuse(e)
	case r.stmts[0].EndsBlock(): // as a COMMIT that fails does
		s.rollback(func() { s.refuse(e) })
	default:
		s.refuse(e)
	}
}
