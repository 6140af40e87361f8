package executor

import (
	"slices"
	"strings"

	"mtm/logrep/internal/postgres"
)

// As in PostgreSQL, an UPDATE that leaves a foreign key unchanged needs no lock on the parent row, because a delete of the parent finds the child.
// But without REPLICA IDENTITY FULL, a payload has only the new values. So the UPDATE's WHERE clause compares them with the row that it replaces,
// and locks the parent if they differ. An earlier check would be wrong, because a transaction that is still prepared here may have changed the key.
// PostgreSQL evaluates WHERE again after waiting for that transaction.
//
// If the parent is not found, the UPDATE finds no row. The parent may come later in the payload, or be legitimately missing, so the transaction is
// retried, and then checks all of that table's foreign keys at its end (apply_check.go).

// canLockParents reports whether the replicated UPDATE c assigns a foreign key, and can lock the newly referenced row in its own WHERE clause.
// That lock keeps the row from being deleted concurrently. Otherwise a separate statement must take it, because PostgreSQL's foreign key
// triggers do not fire during apply.
func (t *applyTxn) canLockParents(c *rowChange) bool {
	rel := c.rel
	if t.fk == nil || len(rel.fks) == 0 || c.byContent || t.waived.referring[rel.name] ||
		rel.quirk&quirkTextKey != 0 || c.setsIdentity() {
		return false
	}
	sets := false
	for _, f := range rel.fks {
		if rel.as.path || rel.derives || !reachesParent(rel.as, f.fk) || rel.as.Plain && !f.fk.Rights.Plain {
			return false
		}
		for _, i := range f.index {
			if !rel.typed(i) {
				return false
			}
			sets = sets || c.set[i] == 's'
		}
	}
	return sets
}

// refers reports whether column i is part of a foreign key.
func (rel *applyRel) refers(i int) bool {
	return slices.ContainsFunc(rel.fks, func(f relFK) bool { return slices.Contains(f.index, i) })
}

// parentLocks returns WHERE conditions on row t, one for each foreign key that an UPDATE assigns. Each condition locks the parent row if the key has
// changed, and is false if that parent is missing. values has the SQL of the new values by column index.
func (rel *applyRel) parentLocks(values map[int]string) (conditions []string) {
	for _, f := range rel.fks {
		var same, null, match []string
		for n, i := range f.index {
			old := "t." + postgres.QuoteIdent(rel.Columns[i].Name)
			value, set := values[i]
			if set {
				same = append(same, old+" IS DISTINCT FROM NULL", textOf(old)+equalOp+textOf(value))
			} else {
				value = old
			}
			null = append(null, value+" IS NOT DISTINCT FROM NULL")
			match = append(match, f.fk.Columns[n].Matches(value))
		}
		if len(same) == 0 {
			continue
		}
		// The subquery that locks the referenced row mentions t.ctid, so that it depends on the updated row and runs only if the CASE reaches it.
		// PostgreSQL would otherwise run it in advance each time that it rechecks a concurrently updated row, needed or not.
		conditions = append(conditions, "CASE WHEN "+strings.Join(same, " AND ")+" OR "+strings.Join(null, " OR ")+" THEN true ELSE EXISTS ("+
			"SELECT FROM "+f.fk.Parent+" p WHERE "+strings.Join(match, " AND ")+" AND t.ctid IS NOT NULL FOR KEY SHARE OF p) END")
	}
	return conditions
}

// mayLackParent reports whether err may mean that a replicated UPDATE found no row only because its foreign key refers to a missing row. The
// UPDATE's WHERE clause locks the referenced row, and is false without it. If the result is true, the next attempt checks that table's foreign
// keys at the end of the transaction instead.
func (s *Session) mayLackParent(err error) bool {
	rel, missing := missingRow(err)
	return missing && rel != nil && len(rel.fks) > 0 && addOnce(s.waived.referring, rel.name)
}
