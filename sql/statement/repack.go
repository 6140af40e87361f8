package statement

import (
	"slices"

	t "github.com/pganalyze/pg_query_go/v6"

	"mtm/internal/pg/sqltoken"
)

const repackVerb = "repack"

// classifyRepack treats REPACK like VACUUM FULL, and like CLUSTER … USING if it names an index.
func classifyRepack(w words, s *Statement) {
	s.Kind, s.Flags, s.Verb = Local, Maintains, repackVerb
	using := w.Find(t.Token_USING)
	if using < 0 {
		using = len(w.Tokens)
	}
	s.Analysis = words{w.Part(0, using)}.analysis()
	if s.catalog(w, 1); s.Has(Exclusive) || !w.isName(using+2) {
		return
	}
	first := 1
	if w.At(first) == '(' {
		// The index is marked in the table's definition. These options commit by themselves, so the mark could not go to all nodes.
		if slices.ContainsFunc(w.inside(first).list(), func(option words) bool { return option.isOn() && option.At(0) != t.Token_VERBOSE }) {
			s.Kind, s.Flags, s.Code, s.Analysis = Refused, 0, "0A000", nil
			s.Why = "REPACK cannot name an index together with ANALYZE or CONCURRENTLY: run ALTER TABLE ... CLUSTER ON first, and leave out the index's name"
			return
		}
		first = w.after(first)
	}
	s.Target, _ = dottedName(w, w.Skip(first, t.Token_ONLY))
	s.Kind, s.Flags, s.Clauses, s.ClusterIndex = DDL, 0, sqltoken.RunsCode.String(), w.Word(using+2)
}
