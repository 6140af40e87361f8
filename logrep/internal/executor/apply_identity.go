package executor

import "slices"

// UPDATE cannot give a value to a column that is GENERATED ALWAYS AS IDENTITY, so a row whose identity has changed is deleted and
// inserted. No other row is: a client that waits for its lock would then find no row at all.
//
// Outside of the key a payload has only the new value. It is taken to be unchanged and is part of how the row is found. If no row is
// found that way, the transaction is repeated without that assumption.

func (rel *applyRel) isIdentity(i int) bool {
	return slices.Contains(rel.identity, rel.Columns[i].Name)
}

// numberBy tells rel its identity columns, on which the texts of its statements depend.
func (rel *applyRel) numberBy(columns []string) {
	if !slices.Equal(rel.identity, columns) {
		rel.identity, rel.stmts = columns, map[string]*applyStmt{}
	}
}

// setsIdentity reports whether c must be a DELETE and an INSERT.
func (c *rowChange) setsIdentity() bool {
	for i, s := range c.set {
		if s == 's' && c.rel.isIdentity(i) {
			return true
		}
	}
	return false
}

// mayBeRenumbered reports whether err may come from that assumption, and drops it for the next try.
func (s *Session) mayBeRenumbered(err error) bool {
	rel, missing := missingRow(err)
	if !missing || rel == nil {
		return false
	}
	for i, c := range rel.Columns {
		if !c.Key && rel.isIdentity(i) {
			return addOnce(s.waived.renumbered, rel.name)
		}
	}
	return false
}
