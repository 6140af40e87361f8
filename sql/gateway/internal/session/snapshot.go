package session

import (
	"slices"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// Reads must see all acknowledged commits (S7), which is sure only while the node holds its lease, a majority's permission to serve reads. A
// transaction may keep its first snapshot until it ends, so anything that may take a snapshot needs the lease, even if it returns no user rows: a
// Parse, a Bind, PREPARE or mtm.status(). A node without a lease still runs these, since they must work while it is cut off or catching up. It then
// refuses the later statements of that transaction that would read.

var errStaleSnapshot = &mtm.Error{
	Code: mtm.CodeSerialization, Msg: "this transaction began while the node was not online",
	Detail: "Its snapshot may lack commits of other nodes.", Hint: "Roll the transaction back, and retry it.",
}

// takesSnapshot reports whether st may take a snapshot. It returns false only for statements that are known to take none.
func takesSnapshot(st plan.Statement) bool {
	return !st.Controls() && st.Statement != plan.Empty.Statement && !st.Has(statement.Show)
}

func (m message) takesSnapshot() bool {
	return m.mayRead() && (m.prepared == nil || takesSnapshot(m.prepared.Statement))
}

// keepsSnapshot reports whether the request may take a snapshot that later requests read from. The node must then be up to date even if no rows are
// read now.
func (s *Session) keepsSnapshot() bool {
	r := &s.request
	open := s.plan.Status != plan.Idle || s.plan.Began || r.end != atSync ||
		slices.ContainsFunc(r.stmts, func(st plan.Statement) bool { return st.Kind == statement.Begin })
	return open && (slices.ContainsFunc(r.stmts, takesSnapshot) || slices.ContainsFunc(r.messages, message.takesSnapshot))
}

// admitRequest checks that the node may run the client's buffered messages, and calls next with the refusal or nil. A Parse or mtm.status() must work
// even on a node that is cut off or catching up. Its snapshot is then marked as stale, so that the transaction's later reads are refused.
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

// denial returns the error with which the request's reads are refused, or nil. That is ofNode if the node refuses them now, or else errStaleSnapshot
// if the transaction took its snapshot while the node was not allowed to serve reads.
func (s *Session) denial(ofNode *mtm.Error) *mtm.Error {
	switch {
	case ofNode != nil && s.request.form == plan.Batch:
		// The node refuses the statement, for example because it is not up to date, but its Parse and Bind still go to PostgreSQL. Their snapshot may
		// lack other nodes' commits, and would survive a rollback to a savepoint.
		s.history.staleSnapshot = true
	case ofNode == nil && s.history.staleSnapshot:
		return errStaleSnapshot
	}
	return ofNode
}
