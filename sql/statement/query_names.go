package statement

import (
	"slices"
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"

	"mtm/internal/pg/pgname"
)

// Query is what the text of a query or DML statement tells of its row locks. The statement may also store it, or run a stored one.
type Query struct {
	Clauses Clauses  // its locking clauses, at any depth
	Uses    []string // the relations, prepared statements and cursors that it names, as QueryName gives them; sorted, each once
	Stored  string   // the name under which it is kept, of a view, a prepared statement or a cursor; empty: it runs now

	Executes string // the prepared statement of its EXECUTE, as PostgreSQL names it; empty: none
}

// QueryName is how an object of that name stands in a Query.
func QueryName(name string) string { return "." + CalledAs(pgname.Fold(name)) }

// noteQuery sets s.Query.
func noteQuery(w words, s *Statement) {
	q := &Query{}
	name := func(i int) string { return QueryName(catalogName(w.Word(w.lastPart(i)))) }
	switch w.At(0) {
	case t.Token_PREPARE, t.Token_DECLARE:
		if s.Kind == PrepareTx {
			return
		}
		q.Stored = name(1)
	case t.Token_ALTER:
		last := len(w.Tokens) - 1
		if w.At(1) != t.Token_VIEW && w.At(1) != t.Token_TABLE || !w.Is(last-2, t.Token_RENAME, t.Token_TO) {
			return
		}
		q.Uses, q.Stored = []string{name(last - 3)}, name(last)
	case t.Token_FETCH, t.Token_MOVE:
		q.Uses = []string{name(len(w.Tokens) - 1)}
	case t.Token_CREATE:
		if view := w.Find(t.Token_VIEW); view > 0 && view <= 5 && w.At(view-1) != t.Token_MATERIALIZED && s.Timing == Stored {
			q.Stored = name(view + 1)
		} else if s.Timing == Stored {
			return
		}
	case '(', t.Token_SELECT, t.Token_VALUES, t.Token_TABLE, t.Token_WITH, t.Token_INSERT, t.Token_UPDATE, t.Token_DELETE_P, t.Token_MERGE,
		t.Token_EXPLAIN, t.Token_COPY, t.Token_EXECUTE:
		if s.Kind == CopyFrom || s.Kind == Read && w.At(0) == t.Token_EXPLAIN && w.Has(t.Token_FOR) {
			return
		}
	default:
		return
	}
	if q.Uses == nil {
		q.Uses = w.relations()
	}
	for i := range w.Tokens {
		if strength, _ := w.lockingClause(i); strength != 0 {
			q.Clauses = q.Clauses.And(Clauses{Weakest: strength})
		} else if w.At(i) == t.Token_EXECUTE && i+1 < len(w.Tokens) {
			q.Executes = strings.Clone(catalogName(w.Word(i + 1)))
		}
	}
	q.Clauses.Hurried = q.Clauses.Weakest != 0 && w.Has(t.Token_LOCKED, t.Token_NOWAIT)
	if s.Kind != Refused && !s.Has(OwnSchema) && (q.Clauses.Weakest != 0 || len(q.Uses) > 0) {
		s.Query = q
	}
}

// lastPart is the last token of the qualified name that begins at token i.
func (w words) lastPart(i int) int {
	for w.At(i+1) == '.' {
		i += 2
	}
	return i
}

// relations lists the names that stand where a relation or a prepared statement can.
func (w words) relations() (names []string) {
	inFrom, expected := []bool{false}, false // by the depth of parentheses
	for i := range w.Tokens {
		depth, here := len(inFrom)-1, expected
		if expected = false; w.At(i-1) == '.' {
			continue
		}
		switch w.At(i) {
		case t.Token_FROM, t.Token_JOIN, t.Token_USING:
			inFrom[depth], expected = true, true
		case t.Token_UPDATE, t.Token_INTO, t.Token_TABLE, t.Token_EXECUTE:
			expected = w.At(i-1) != t.Token_FOR && w.At(i-1) != t.Token_KEY
		case t.Token_SELECT, t.Token_VALUES, t.Token_WHERE, t.Token_GROUP_P, t.Token_ORDER, t.Token_WINDOW, t.Token_RETURNING, t.Token_FOR:
			inFrom[depth] = false
		case t.Token_ONLY, t.Token_LATERAL_P:
			expected = here
		case ',':
			expected = inFrom[depth]
		case '(', '[':
			inFrom, expected = append(inFrom, here), here
		case ')', ']':
			inFrom = inFrom[:max(depth, 1)]
		default:
			if here && named(w.Word(i)) {
				names = append(names, QueryName(catalogName(w.Word(w.lastPart(i)))))
			}
		}
	}
	slices.Sort(names)
	return slices.Clone(slices.Compact(names))
}
