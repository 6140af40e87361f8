package gateway

import "mtm/sql/statement"

// The database's default_transaction_read_only is the guard of direct connections. What a client sets it to through the gateway is the
// user's own value, which mtm.swap_guard keeps aside (package schema, readonly.sql) and sessionDefaults reads.

// onlySetsGuard reports whether the other nodes need not hear of st.
func onlySetsGuard(st *statement.Statement) bool {
	return st.Has(statement.SetsGuard) && !st.Has(statement.Roles)
}

// beforeDDL injects what precedes a statement of kind DDL.
func (s *session) beforeDDL(st *statement.Statement, text string) {
	if st.Has(statement.SetsGuard) {
		s.inject(injSwapGuard, roleOurs, "false")
	}
	if !onlySetsGuard(st) {
		s.injectDDL(st, text)
	}
}

// afterDDL injects what follows it.
func (s *session) afterDDL(st *statement.Statement) {
	if !onlySetsGuard(st) {
		s.injectDDLEnd(st)
	}
	if st.Has(statement.SetsGuard) {
		s.inject(injSwapGuard, roleDDLEnd, "true")
	}
}
