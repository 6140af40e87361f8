package plan

import (
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/statement"
)

// SearchPath returns the OIDs of the schemas on the session's search_path, as an array.
var SearchPath = Declare("search_path", "SELECT ARRAY(SELECT pg_catalog.to_regnamespace(pg_catalog.quote_ident(s))::pg_catalog.oid "+
	"FROM pg_catalog.unnest(pg_catalog.current_schemas(false)) s)")

// mayCall reports whether st may be a CALL or a DO.
func (st Statement) mayCall() bool {
	return st.Body.Commands&statement.Anonymous != 0 || st.Kind == statement.Write && !st.Has(statement.PlainDML) && graph.Mentions(&st.Body, "call")
}

// MayCommit reports whether st may be a CALL or DO that reaches a COMMIT or ROLLBACK. If that is missed, PostgreSQL refuses them.
func (s *State) MayCommit(st Statement) bool {
	if !st.mayCall() || s.ReadOnly.Current {
		return false
	}
	if st.Body.Commands&statement.Anonymous != 0 && s.Settings.converts(st.Source) { // the hooks must go into the text that PostgreSQL reads
		return false
	}
	may := graph.Mentions(&st.Body, "commit", "rollback")
	graph.Roots(&st.Body, func(n graph.Node, _ bool) { may = may || s.Node.Catalog.Reach(n).Traits&graph.Commits != 0 })
	return may
}

// CommitsInside describes the transaction that the procedure of st is about to commit. It may have done anything that st may do, and it cannot
// be prepared.
func (s *State) CommitsInside(st Statement) {
	s.Block = Block{Temporary: true, tags: tagRan | tagAlters, ran: ran{unlisted: true}}
	s.Ready(InBlock)
	s.Runs(st)
	s.Block.firstCatalog = s.callCatalog
}

// Calls notes that a statement for which MayCommit holds is about to be sent.
func (s *State) Calls() { s.callCatalog = s.Node.Catalog }
