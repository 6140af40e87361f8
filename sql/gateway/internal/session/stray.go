package session

import (
	"slices"

	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// PostgreSQL runs users' code outside of an Execute too: the checks of domains, when it analyzes a statement or binds parameters. A message is stray
// if it may run such code, and the plan of the statement that is executed does not allow for that. Stray code must not find its transaction writable
// unless the gateway will commit that on all nodes.

// strays reports whether m is stray in a request that executes run, which may be nil.
func (m *message) strays(run *backend.Prepared) bool {
	return m.analyzes != nil && (m.analyzes != run || m.typ == 'B' && run.Kind != statement.Read && len(run.Types) > 0)
}

// straysFrom reports whether any buffered message is stray, if run is the only statement that is executed.
func (r *request) straysFrom(run *backend.Prepared) bool {
	return slices.ContainsFunc(r.messages, func(m message) bool { return m.strays(run) })
}

// exposesWrites reports whether stray code could write if r, which executes one statement, were sent in that way.
func (s *Session) exposesWrites(way plan.Way) bool {
	r := &s.request
	lifts := way == plan.Unguarded || way == plan.Forward && s.plan.Status == plan.Idle && len(r.stmts) == 1 && r.stmts[0].SetsMode()
	return lifts && r.straysFrom(r.messages[slices.IndexFunc(r.messages, func(m message) bool { return m.to > m.from })].prepared)
}

// endsBefore reports whether the buffered messages must run as a request of their own, as if a Sync came before the next message.
// bind is that message if it is a Bind, and enough of it has arrived.
//
// One case is a pipeline's first statement, if it depends on being outside a block: PostgreSQL accepts VACUUM there, and refuses LOCK. One such as
// ANALYZE may commit, which makes the rest of the pipeline writable if stray code has turned the read-only default off. The other case is stray
// messages before the Bind of such a statement, since what the gateway runs to check them would count as the pipeline's first statement.
func (s receiver) endsBefore(bind []byte) bool {
	r := &s.request
	if len(r.messages) == 0 || r.script != nil || s.plan.Status != plan.Idle {
		return false
	}
	if last := &r.messages[len(r.messages)-1]; len(r.stmts) == 1 && last.typ == 'E' {
		return last.prepared.MindsBlock() || last.prepared.Kind == statement.Local && r.straysFrom(last.prepared)
	}
	if bind == nil || slices.ContainsFunc(r.messages, func(m message) bool { return m.typ == 'B' || m.typ == 'E' }) {
		return false
	}
	_, rest, _ := wire.Cut(bind[5:])
	name, _, _ := wire.Cut(rest)
	run := s.names.named(r, keyOf(name))
	return run != nil && (run.Kind == statement.Local || run.MindsBlock() && !run.Has(statement.BlockOnly)) && r.straysFrom(run)
}
