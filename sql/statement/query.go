package statement

import (
	t "github.com/pganalyze/pg_query_go/v6"
)

// classifyQuery is for SELECT, VALUES, TABLE, WITH, the DML statements, and EXPLAIN of them; i is the first token that
// is no parenthesis.
func classifyQuery(w words, i int, s *Statement, level int) {
	switch w.At(i) {
	case t.Token_INSERT, t.Token_UPDATE, t.Token_DELETE_P, t.Token_MERGE:
		s.Kind, s.Flags = Write, PlainDML
		return
	case t.Token_EXPLAIN:
		classifyExplain(w, s, level)
		return
	}
	s.Kind = Read
	with := w.Has(t.Token_WITH)
	depth := 0
	for k, tok := range w.Tokens {
		prev := w.At(k - 1)
		switch tok.Code {
		case '(':
			depth++
		case ')':
			depth--
		case t.Token_INSERT, t.Token_UPDATE, t.Token_DELETE_P, t.Token_MERGE:
			if with && (prev == '(' || prev == ')') {
				s.Kind, s.Flags = Write, PlainDML
				return
			}
		case t.Token_INTO:
			if prev == t.Token_AS || prev == '.' || depth > i {
				continue
			}
			s.Kind = DDL
			if next := w.At(k + 1); next == t.Token_TEMP || next == t.Token_TEMPORARY ||
				next == t.Token_LOCAL || next == t.Token_GLOBAL {
				s.Kind, s.Flags = TempDDL, Temporary
			}
			return
		case t.Token_FOR:
			switch w.At(k + 1) {
			case t.Token_UPDATE, t.Token_SHARE, t.Token_NO, t.Token_KEY:
				s.Kind = Write
			}
		}
	}
	if s.Kind == Read && ownSchema(w) {
		s.Flags |= OwnSchema
	}
}

// ownSchema reports whether a query names schema mtm, and takes rows from there only. "mtm" must be spelled plainly.
func ownSchema(w words) bool {
	own, from := false, false
	for i := range w.Tokens {
		switch w.At(i) {
		case t.Token_IDENT:
			own = own || w.Word(i) == "mtm" && w.At(i+1) == '.'
		case t.Token_FROM, t.Token_JOIN:
			from = true
			if w.Word(i+1) != "mtm" || w.At(i+2) != '.' {
				return false
			}
		case ',':
			if from {
				return false
			}
		case t.Token_TABLE, t.Token_UNION, t.Token_WITH:
			return false
		}
	}
	return own
}

// classifyExplain: EXPLAIN alone runs nothing; with ANALYZE it does what its statement does.
func classifyExplain(w words, s *Statement, level int) {
	s.Kind = Read
	i, analyze := 1, false
	if w.At(1) == '(' {
		for ; i < len(w.Tokens) && w.At(i) != ')'; i++ {
			analyze = analyze || w.At(i) == t.Token_ANALYZE || w.At(i) == t.Token_ANALYSE
		}
		i++
	}
	for ; w.At(i) == t.Token_ANALYZE || w.At(i) == t.Token_ANALYSE || w.At(i) == t.Token_VERBOSE; i++ {
		analyze = analyze || w.At(i) != t.Token_VERBOSE
	}
	if !analyze || i >= len(w.Tokens) || level == maxInner {
		return
	}
	inner := classify(words{w.From(i)}, level+1)
	switch inner.Kind {
	case Read, Write, DDL, TempDDL:
		s.Kind, s.Flags, s.Runs = inner.Kind, inner.Flags&^(PlainDML|OwnSchema), inner.Runs
	}
}

// classifyCopy: FROM outside of parentheses writes; a query in parentheses does what it does.
func classifyCopy(w words, s *Statement, level int) {
	s.Kind = Read
	depth := 0
	for i := 1; i < len(w.Tokens); i++ {
		switch w.At(i) {
		case '(':
			depth++
			if i == 1 && len(w.Tokens) > 2 && level < maxInner {
				if classify(words{w.From(2)}, level+1).Kind == Write {
					s.Kind = Write
				}
			}
		case ')':
			depth--
		case t.Token_FROM:
			if depth == 0 {
				s.Kind = CopyFrom
				return
			}
		case t.Token_TO:
			if depth == 0 {
				return
			}
		}
	}
}
