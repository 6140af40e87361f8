package rowlock

import (
	"slices"

	"mtm/sql/statement"
)

// maxStored bounds the names in storedClauses.
const maxStored = 1000

const clauseFlags = statement.HasLockingClause | statement.Hurried

// storedClauses is the prepared statements and cursors of a session that have had a locking clause.
type storedClauses struct {
	byName map[string]statement.Flags
	others statement.Flags // of those for which there was no room
}

func (c *storedClauses) note(st *statement.Statement) {
	if !st.Has(statement.HasLockingClause|statement.Stores) || c.byName[st.Stored]&st.Flags == st.Flags&clauseFlags {
		return
	}
	if len(c.byName) >= maxStored {
		c.others |= st.Flags & clauseFlags
		return
	}
	if c.byName == nil {
		c.byName = map[string]statement.Flags{}
	}
	c.byName[st.Stored] |= st.Flags & clauseFlags
}

// clauses gives the flags of the locking clauses that running st carries out.
func (c *storedClauses) clauses(st *statement.Statement) (flags statement.Flags) {
	if st.Kind != statement.Read && st.Kind != statement.Write || st.Has(statement.Stores) {
		return 0
	}
	if st.Kind == statement.Write {
		flags = st.Flags & clauseFlags
	}
	if c.byName == nil || st.Timing != statement.Prepared && !st.Has(statement.Lasting) { // EXECUTE; FETCH and MOVE
		return flags
	}
	for _, name := range slices.Concat(st.Body.Calls, st.Body.Names, st.Body.Targets) {
		flags |= c.byName[name]
	}
	return flags | c.others
}
