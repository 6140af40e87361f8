package session

import (
	"slices"

	"mtm"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// A transaction may keep its first snapshot to its end. So S7 needs the lease for whatever may take one, though it shows the client no row:
// a Parse, a Bind, PREPARE or mtm.status(). A node without a lease runs these all the same, since they must work while it is in trouble.
// It then refuses the statements of that transaction that would read.

var errStaleSnapshot = &mtm.Error{
	Code: mtm.CodeSerialization, Msg: "this transaction began while the node was not online",
	Detail: "Its snapshot may lack commits of other nodes.", Hint: "Roll the transaction back, and retry it.",
}

// takesSnapshot is false only for statements that are known to take none.
func takesSnapshot(st plan.Statement) bool {
	return !st.Controls() && st.Statement != plan.Empty.Statement && !st.Has(statement.Show)
}

func (m message) takesSnapshot() bool {
	return m.mayRead() && (m.prepared == nil || takesSnapshot(m.prepared.Statement))
}

// keepsSnapshot reports whether the request may take a snapshot for a transaction that outlasts it.
func (s *Session) keepsSnapshot() bool {
	r := &s.request
	open := s.plan.Status != plan.Idle || s.plan.Began || r.end != atSync ||
		slices.ContainsFunc(r.stmts, func(st plan.Statement) bool { return st.Kind == statement.Begin })
	return open && (slices.ContainsFunc(r.stmts, takesSnapshot) || slices.ContainsFunc(r.messages, message.takesSnapshot))
}

// admitRequest is admit for the messages that were gathered.
func (s *Session) admitRequest(next func(*mtm.Error)) {
	r := &s.request
	if len(r.stmts) > 0 && (r.stmts[0].Kind == statement.Rollback || r.stmts[0].Kind == statement.Commit) {
		s.history.staleSnapshot = false
	}
	a := s.admission(r.stmts, plan.PlaceOf(s.plan.Status))
	if a.Lease || s.history.staleSnapshot || !s.keepsSnapshot() {
		s.admit(a, next)
		return
	}
	a.Snapshot, a.Brief = true, slices.ContainsFunc(r.stmts, func(st plan.Statement) bool { return st.Has(statement.OwnSchema) })
	s.admit(a, func(e *mtm.Error) {
		s.history.staleSnapshot = e != nil
		next(nil)
	})
}

// denial is what the request's reads are refused with, given the node's refusal. Either may be nil.
func (s *Session) denial(ofNode *mtm.Error) *mtm.Error {
	switch {
	case ofNode != nil && s.request.form == plan.Batch: // its Parse and Bind are sent, and a savepoint would keep their snapshot
		s.history.staleSnapshot = true
	case ofNode == nil && s.history.staleSnapshot:
		return errStaleSnapshot
	}
	return ofNode
}
