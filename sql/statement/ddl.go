package statement

import (
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"

	"mtm/internal/pg/pgname"
	"mtm/internal/pg/sqltoken"
)

// classifyDDL is for statements on the catalog: which are for all nodes, which for this one, which for none.
func classifyDDL(w words, s *Statement) {
	s.Kind, s.Verb = DDL, w.Folded(0)
	s.Clauses = sqltoken.ReadClauses(w.Text).String()
	i := 1
	if w.At(0) == t.Token_GRANT || w.At(0) == t.Token_REVOKE {
		i = 0 // a privilege or a role follows, not a kind of object
	}
	if w.Is(1, t.Token_OR, t.Token_REPLACE) {
		i = 3
	}
	switch w.At(i) {
	case t.Token_LOCAL, t.Token_GLOBAL:
		i++
	}
	switch w.At(i) {
	case t.Token_TEMP, t.Token_TEMPORARY:
		s.Kind, s.Flags = TempDDL, Temporary
		return
	case t.Token_SYSTEM_P:
		s.Kind = Local
		return
	case t.Token_DATABASE, t.Token_TABLESPACE, t.Token_SUBSCRIPTION:
		if w.altersProperties() {
			s.Flags = Roles // only PostgreSQL knows whether that database is replicated
			s.Hide = w.withoutResetTablespace()
			return
		}
		s.Kind, s.Flags = Local, Unguarded
		if w.At(i) == t.Token_SUBSCRIPTION {
			s.Flags |= Fires
		}
		return
	}
	if w.At(0) == t.Token_ALTER && w.Among(1, t.Token_ROLE, t.Token_USER) && w.Is(len(w.Tokens)-2, t.Token_RESET, t.Token_ALL) {
		s.Flags = Roles // which settings it removes depends on the libraries that the session has loaded
		return
	}
	if k := w.Find(t.Token_CONCURRENTLY); k > 0 {
		blank := []Patch{{w.Tokens[k].Start, w.Tokens[k].End - w.Tokens[k].Start, strings.Repeat(" ", len("concurrently"))}}
		switch {
		case w.At(0) == t.Token_REFRESH:
			s.Without = blank
		case concurrently(w, k):
			s.Hide, s.Flags = blank, s.Flags|Concurrently
		}
	}
	if w.At(i) == t.Token_FUNCTION || w.At(i) == t.Token_PROCEDURE {
		s.Flags |= Routine
	}
	if k := w.Find(t.Token_EXECUTE); k > 0 && w.At(k-1) == t.Token_AS {
		s.Runs = pgname.Read(w.Word(k + 1))
	}
	if w.Is(0, t.Token_CREATE, t.Token_EVENT, t.Token_TRIGGER) && identifier(w.Word(5)) == "login" {
		s.OnLogin = CodeName(identifier(w.Word(len(w.Tokens) - 3))) // the statement ends with name ( )
	}
	s.Target = target(w, i)
	if w.At(0) == t.Token_DROP && s.Target != "" {
		s.several(w, i+1)
	}
	if w.At(0) == t.Token_CREATE && (w.At(i) == t.Token_TABLE || w.At(i) == t.Token_UNLOGGED) {
		s.like(w)
	}
	if s.Like.Len == 0 && s.Several == nil && hasTempSchema(s.Target) {
		s.Kind, s.Flags = TempDDL, Temporary
	}
}

// several reads the names of a DROP, if there is more than one, from token i on.
func (s *Statement) several(w words, i int) {
	for w.At(i) == t.Token_IF_P || w.At(i) == t.Token_EXISTS || w.At(i) == t.Token_CONCURRENTLY {
		i++
	}
	first, last := i, i
	var names []string
	for ; i < len(w.Tokens); i = last + 2 {
		for last = i; w.At(last+1) == '.' && last+2 < len(w.Tokens); {
			last += 2
		}
		one, _ := dottedName(w, i)
		names = append(names, one)
		if w.At(last+1) != ',' {
			break
		}
	}
	if len(names) > 1 && last < len(w.Tokens) {
		s.Several, s.SeveralAt = names, Patch{At: w.Tokens[first].Start, Len: w.Tokens[last].End - w.Tokens[first].Start}
	}
}

// like finds the only LIKE of a CREATE TABLE.
func (s *Statement) like(w words) {
	depth, found := 0, -1
	for i := range w.Tokens {
		switch w.At(i) {
		case '(':
			depth++
		case ')':
			depth--
		case t.Token_INCLUDING, t.Token_AS:
			return
		case t.Token_LIKE:
			if depth != 1 || w.At(i-1) != '(' && w.At(i-1) != ',' {
				continue
			}
			if found >= 0 {
				return
			}
			found = i
		}
	}
	if found < 0 {
		return
	}
	s.Target = name(w, found+1)
	if _, next := dottedName(w, found+1); next <= len(w.Tokens) && s.Target != "" {
		start, end := w.Tokens[found].Start, w.Tokens[next-1].End
		s.Like = Patch{start, end - start, w.Source[start:end]}
	}
}

func hasTempSchema(name string) bool {
	if !containsFold(name, "pg_temp") {
		return false
	}
	w, _ := lex(name)
	return w.At(1) == '.' && strings.HasPrefix(identifier(w.Word(0)), "pg_temp") // no other schema's name can begin so
}

// concurrently reports whether the CONCURRENTLY at token i is that of CREATE INDEX, DROP INDEX or DETACH PARTITION, which need several
// transactions.
func concurrently(w words, i int) bool {
	return w.At(i-1) == t.Token_INDEX || w.At(0) == t.Token_ALTER && w.Has(t.Token_DETACH)
}

// target is the name of the relation that the statement from token i on is about, for those that may be about a
// temporary one: DROP and ALTER TABLE, VIEW, SEQUENCE, INDEX; CREATE INDEX, TRIGGER, RULE … ON; COMMENT ON; GRANT and REVOKE … ON.
func target(w words, i int) string {
	switch w.At(0) {
	case t.Token_CREATE:
		switch w.At(i) {
		case t.Token_UNIQUE, t.Token_INDEX, t.Token_TRIGGER, t.Token_RULE, t.Token_STATISTICS:
			if i = w.Find(t.Token_ON); i < 0 {
				return ""
			}
			return name(w, i+1)
		}
		return ""
	case t.Token_COMMENT:
		i = 2 // ON
	case t.Token_GRANT, t.Token_REVOKE:
		if i = w.Find(t.Token_ON) + 1; i == 0 {
			return ""
		}
		if w.At(i) != t.Token_TABLE && w.At(i) != t.Token_SEQUENCE {
			return relation(w, i)
		}
	case t.Token_DROP, t.Token_ALTER:
	default:
		return ""
	}
	switch w.At(i) {
	case t.Token_TABLE, t.Token_VIEW, t.Token_SEQUENCE, t.Token_INDEX:
		return name(w, i+1)
	}
	return ""
}

// relation is the name of a table at token i, where GRANT may also say what kind of object is meant.
func relation(w words, i int) string {
	if next := w.At(i + 1); next != '.' && next != ',' && next != t.Token_TO && next != t.Token_FROM {
		return ""
	}
	return name(w, i)
}

// name reads [IF [NOT] EXISTS] [ONLY] a[.b[.c]] from token i on.
func name(w words, i int) string {
	for w.At(i) == t.Token_IF_P || w.At(i) == t.Token_NOT || w.At(i) == t.Token_EXISTS || w.At(i) == t.Token_ONLY {
		i++
	}
	dotted, _ := dottedName(w, i)
	return dotted
}

// classifyCluster makes DDL of a CLUSTER that names an index, because PostgreSQL records that index in the table's definition.
func classifyCluster(w words, s *Statement) {
	first := w.Skip(1, t.Token_VERBOSE)
	if w.At(first) == '(' {
		first = w.Find(')') + 1
	}
	name, next := dottedName(w, first)
	switch w.At(next) {
	case t.Token_USING:
		s.Target, s.ClusterIndex = name, w.Word(next+1)
	case t.Token_ON: // the old form: CLUSTER index ON table
		s.Target, _ = dottedName(w, next+1)
		s.ClusterIndex = name
	default:
		return
	}
	s.Kind, s.Flags, s.Clauses = DDL, 0, sqltoken.RunsCode.String()
}
