package rowlock

import (
	"slices"

	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/statement"
)

// maxStored bounds the names in stored, and those that each uses.
const maxStored = 1000

// stored is the queries that a session has kept: its prepared statements and cursors, and its views, which the catalog may not show.
// Those of one name count as one.
type stored struct {
	byName map[string]*statement.Query
	others statement.Clauses // of those for which there was no room
}

func (s *stored) note(q *statement.Query, known *catalog.Snapshot) {
	kept := s.byName[q.Stored]
	if kept == nil {
		kept = &statement.Query{}
	}
	uses := slices.Compact(slices.Sorted(slices.Values(slices.Concat(kept.Uses, q.Uses))))
	if len(uses) > maxStored || s.byName[q.Stored] == nil && len(s.byName) >= maxStored {
		s.others = s.others.And(s.clauses(q, known))
		return
	}
	if s.byName == nil {
		s.byName = map[string]*statement.Query{}
	}
	kept.Clauses, kept.Uses, s.byName[q.Stored] = kept.Clauses.And(q.Clauses), uses, kept
}

// clauses sums up those that running q carries out.
func (s *stored) clauses(q *statement.Query, known *catalog.Snapshot) statement.Clauses {
	clauses := q.Clauses.And(s.others)
	var seen map[string]bool
	for names := slices.Clip(q.Uses); len(names) > 0; names = names[1:] {
		clauses = clauses.And(known.ClausesIn(names[0]))
		if kept := s.byName[names[0]]; kept != nil && !seen[names[0]] {
			if seen == nil {
				seen = map[string]bool{}
			}
			seen[names[0]], clauses, names = true, clauses.And(kept.Clauses), append(names, kept.Uses...)
		}
	}
	return clauses
}
