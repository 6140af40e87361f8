package statement

import (
	t "github.com/pganalyze/pg_query_go/v6"
)

// AdvisoryEffects are those of PostgreSQL's advisory lock functions.
const AdvisoryEffects = SessionLock | TransactionLock | Unlocks | UnlocksAll

// advisory redirects the calls of advisory lock functions in a query, a DML statement or a PREPARE to the functions of the same names
// in schema mtm. The names of result columns stay as they are. DDL is left alone: what it stores must not refer to schema mtm.
func advisory(w words, s *Statement) {
	if s.Body.Effects&AdvisoryEffects == 0 || s.Kind != Read && s.Kind != Write && w.At(0) != t.Token_PREPARE {
		return
	}
	calls, before := 0, len(s.Locking)
	for i, tok := range w.Tokens {
		if name, _ := w.value(i); w.isName(i) && builtinEffects[CodeName(name)]&AdvisoryEffects != 0 {
			calls++
		}
		if tok.Code != t.Token_IDENT || w.At(i+1) != '(' || builtinEffects[identifier(w.Word(i))]&AdvisoryEffects == 0 {
			continue
		}
		switch {
		case w.At(i-1) != '.':
			s.Locking = append(s.Locking, Patch{At: tok.Start, Len: tok.End - tok.Start, Text: " mtm." + w.Word(i)})
		case identifier(w.Word(i-2)) == "pg_catalog":
			schema := w.Tokens[i-2]
			s.Locking = append(s.Locking, Patch{At: schema.Start, Len: schema.End - schema.Start, Text: " mtm"})
		}
	}
	if calls == len(s.Locking)-before && s.Body.Commands&Anonymous == 0 {
		s.Flags |= AsksForLocks
	}
}
