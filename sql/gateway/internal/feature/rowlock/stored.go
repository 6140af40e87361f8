package rowlock

import (
	"slices"

	"mtm/sql/statement"
)

// maxStored bounds the names in storedClauses.
const maxStored = 1000

// storedClauses is the prepared statements and cursors of a session that have had a locking clause.
type storedClauses struct {
	byName map[string]statement.Clauses
	others statement.Clauses // of those for which there was no room
}

func (c *storedClauses) note(name string, clauses statement.Clauses) {
	switch _, known := c.byName[name]; {
	case clauses == statement.Clauses{}:
	case !known && len(c.byName) >= maxStored:
		c.others = c.others.And(clauses)
	case c.byName == nil:
		c.byName = map[string]statement.Clauses{name: clauses}
	default:
		c.byName[name] = c.byName[name].And(clauses)
	}
}

// runBy sums up those that st may run.
func (c *storedClauses) runBy(st *statement.Statement) (clauses statement.Clauses) {
	if c.byName == nil || st.Timing != statement.Prepared && !st.Has(statement.Lasting) { // EXECUTE; FETCH and MOVE
		return clauses
	}
	for _, name := range slices.Concat(st.Body.Calls, st.Body.Names, st.Body.Targets) {
		clauses = clauses.And(c.byName[name])
	}
	return clauses.And(c.others)
}
