package session

import (
	"slices"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// mayRead reports whether st may take a snapshot. A COMMIT does, for deferred triggers.
func mayRead(st plan.Statement) bool {
	return st.Kind != statement.Begin && st.Kind != statement.Rollback && st.Kind != statement.Savepoint
}

// mayRead reports whether a message of the extended protocol may take a snapshot. Describing a statement may, because PostgreSQL may parse it
// again.
func (m message) mayRead() bool {
	if m.prepared == nil {
		return m.typ == 'D' && m.traits&backend.OfStatement != 0
	}
	return mayRead(m.prepared.Statement) && (m.typ == 'E' || !m.prepared.EndsBlock())
}

// catchUp delays the request until the node has finished the commits that it lags behind on. If the wait fails, no message that may read is sent.
func (s receiver) catchUp() {
	r := &s.request
	if !slices.ContainsFunc(r.stmts, mayRead) && !slices.ContainsFunc(r.messages, message.mayRead) {
		s.admitAll()
		return
	}
	alone := s.plan.Status == plan.Idle && r.script == nil && r.end == atSync
	needed := slices.ContainsFunc(r.stmts, func(st plan.Statement) bool { return st.Admits() || st.Controls() })
	s.call(CatchUp{Optional: alone && !needed}, func(result Result) {
		switch {
		case s.end.cause != nil:
			s.then(closer(s).lost)
		case result.Err == nil && s.cancel.byClient: // the client cancelled during the wait, which PostgreSQL did not see
			s.refuseReads(errCanceled)
		case result.Err == nil:
			s.admitAll()
		case s.conflict.aborting():
			s.refuseReads(s.conflict.takeCause(s.micros(), s.env.Now()))
		default:
			s.refuseReads(result.Err)
		}
	})
}

// refuseReads answers the first message that may read with e. The rest of the request is skipped.
func (s receiver) refuseReads(e *mtm.Error) {
	switch r := &s.request; {
	case r.form == plan.Batch:
		if r.script == nil {
			newScript(s.Session)
		}
		r.script.lagging = e
		r.script.start()
	case r.stmts[0].EndsBlock(): // a failed COMMIT still ends the block, so roll it back
		s.rollback(func() { s.refuse(e) })
	default:
		s.refuse(e)
	}
}
