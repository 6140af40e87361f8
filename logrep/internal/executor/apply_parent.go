package executor

import (
	"slices"
	"strings"

	"mtm/logrep/internal/postgres"
)

// An UPDATE that leaves a foreign key as it is needs no lock on the parent, as in PostgreSQL: whoever deletes the parent finds
// the child. But without REPLICA IDENTITY FULL a payload has only the new values. So the UPDATE itself compares them with the row
// that it replaces, in its WHERE clause, and locks the parent if they differ. An earlier look would not do: a transaction that is
// still prepared here may have changed the key. PostgreSQL evaluates WHERE again after it has waited for such a one.
//
// If the parent is not found, neither is the row. The parent may come later in the payload, or be rightly missing, so the
// transaction is repeated, and then checks all references of that table at its end (apply_check.go).

// canLockParents reports whether c sets a foreign key that may be unchanged, and can find that out itself.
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

// parentLocks are conditions on row t, one for each foreign key that an UPDATE sets. values has the new values by column.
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
		// The subquery names t, or PostgreSQL would run it before each second evaluation, needed or not.
		conditions = append(conditions, "CASE WHEN "+strings.Join(same, " AND ")+" OR "+strings.Join(null, " OR ")+" THEN true ELSE EXISTS ("+
			"SELECT FROM "+f.fk.Parent+" p WHERE "+strings.Join(match, " AND ")+" AND t.ctid IS NOT NULL FOR KEY SHARE OF p) END")
	}
	return conditions
}

// mayLackParent reports whether err may come from a parent that an UPDATE did not find, and has the next try look at its end.
func (s *Session) mayLackParent(err error) bool {
	rel, missing := missingRow(err)
	return missing && rel != nil && len(rel.fks) > 0 && addOnce(s.waived.referring, rel.name)
}
