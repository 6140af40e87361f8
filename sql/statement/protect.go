package statement

import (
	"slices"

	t "github.com/pganalyze/pg_query_go/v6"
)

// protect reads from a statement's text what the checks in schema mtm (protect.sql, bypass.sql) cannot learn in PostgreSQL.
func protect(w words, s *Statement) {
	switch {
	case w.At(0) == t.Token_LOCK_P:
		refuseOwnLock(w, s)
	case w.At(0) == t.Token_UPDATE:
		markStatistics(w, 1, s)
	case w.Is(0, t.Token_MERGE, t.Token_INTO):
		markStatistics(w, 2, s)
	}
}

// refuseOwnLock refuses a LOCK of a table in schema mtm, unless it is in the mode that pg_dump takes. No trigger fires for LOCK.
func refuseOwnLock(w words, s *Statement) {
	if in := w.Find(t.Token_IN_P); in > 0 && w.Is(in+1, t.Token_ACCESS, t.Token_SHARE) {
		return
	}
	for i := range w.Tokens {
		if identifier(w.Word(i)) == "mtm" && w.At(i+1) == '.' && w.At(i+3) != '.' {
			s.Kind, s.Flags, s.Code = Refused, 0, "42501"
			s.Why, s.Hint = "permission denied: tables in schema mtm cannot be locked", "Replication depends on them. Leave out schema mtm."
			return
		}
	}
}

// statisticsColumns are the columns of pg_class that only the planner reads.
var statisticsColumns = []string{"reltuples", "relpages", "relallvisible", "relallfrozen"}

// markStatistics tells mtm.check_commit of an UPDATE or MERGE, whose table is named from token i on, that sets nothing but planner
// statistics in pg_class. It does so by a call in the first value, which adds 0.
func markStatistics(w words, i int, s *Statement) {
	if w.At(i) == t.Token_ONLY {
		i++
	}
	if w.At(i+1) == '.' && identifier(w.Word(i)) == "pg_catalog" {
		i += 2
	}
	if identifier(w.Word(i)) != "pg_class" || w.At(i+1) == '.' || w.Has(t.Token_INSERT, t.Token_DELETE_P) {
		return
	}
	first, depth := 0, 0
	for ; i < len(w.Tokens); i++ {
		switch code := w.At(i); {
		case code == '(' || code == '[':
			depth++
		case code == ')' || code == ']':
			depth--
		case depth > 0:
		case code == t.Token_RETURNING:
			i = len(w.Tokens)
		case code == t.Token_SET || code == ',' && first > 0 && w.assigns(i+1):
			if !slices.Contains(statisticsColumns, identifier(w.Word(i+1))) || w.At(i+2) != '=' {
				return
			}
			if first == 0 {
				first = i + 2
			}
		}
	}
	if first > 0 {
		s.Hide = append(s.Hide, Patch{At: w.Tokens[first].Start, Len: 1, Text: "= mtm.planner_statistics() + "})
	}
}

// assigns reports whether an assignment of a SET list may begin at token i, rather than an item of a FROM list.
func (w words) assigns(i int) bool {
	return w.At(i) == '(' || w.At(i+1) == '=' || w.At(i+1) == '['
}
