package rowlock

import (
	"slices"

	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/statement"
)

// maxStored limits how many prepared statements, cursors and views a session remembers the locking clauses (such as FOR UPDATE) of. It also limits
// the names that each of them may refer to.
const maxStored = 1000

// stored remembers the locking clauses, such as FOR UPDATE, of a session's prepared statements, cursors and views (which the cached catalog may
// lack), so that a statement that uses one takes cluster-wide row locks. If a name is reused, the clauses of all its definitions are combined.
type stored struct {
	byName map[string]*statement.Query
	// others combines the locking clauses of the prepared statements, cursors and views that were too many to remember by name. Every query of the
	// session is assumed to have these clauses, and so is checked for rows that need cluster-wide locks.
	others statement.Clauses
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

// clauses combines the locking clauses that run when q runs: its own, and those of the views, cursors and prepared statements that it uses.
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
