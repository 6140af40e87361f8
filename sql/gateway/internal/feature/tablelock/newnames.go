package tablelock

import (
	"slices"
	"strings"

	"mtm/internal/pg/pgname"
	"mtm/internal/pg/sqltoken"
	"mtm/sql/statement"
)

// This file reads from a statement's text which names it gives to objects. A wrong guess costs a needless wait or a 40001, never data.

// newName is a name that a statement gives to an object.
type newName struct {
	kind      string // objects of one kind cannot share a name
	name      string // as written, with its schema if it has one
	signature string // the arguments of a routine, which tell overloads apart
	// beside is the table in whose schema the object lies, as written. It is empty if the name or the search_path gives the schema.
	beside string
}

// needs is what a statement locks in the cluster before it runs.
type needs struct {
	tables *statement.TableLocks // may be nil
	names  []newName
	// ifNew is true for CREATE TABLE IF NOT EXISTS, which locks no table if its own exists.
	ifNew bool
}

func (n needs) none() bool {
	return len(n.names) == 0 && (n.tables == nil || len(n.tables.Tables) == 0)
}

// maxRead is the length in bytes of the longest statement whose names are read.
const maxRead = 256 << 10

// kinds maps the words behind CREATE to a newName.kind. Tables and types share one, because each table has a type of its name.
var kinds = map[string]string{
	"table": "relation", "foreign table": "relation", "view": "relation", "materialized view": "relation", "sequence": "relation", "index": "relation",
	"type": "relation", "domain": "relation", "function": "routine", "procedure": "routine", "aggregate": "routine",
	"collation": "collation", "statistics": "statistics", "schema": "schema", "extension": "extension", "publication": "publication", "server": "server",
	"role": "role", "user": "role", "group": "role",
}

// needsOf returns the needs of st, whose own text is text.
func needsOf(st *statement.Statement, text string) needs {
	n := needs{tables: st.Locks}
	if st.Kind != statement.DDL || st.Has(statement.Concurrently) || st.Has(statement.SwitchesTriggers) {
		return n
	}
	switch r := read(text); {
	case r.skip("create"):
		n.readCreate(r)
	case r.skip("alter"):
		n.names = r.renamed()
	case r.skip("select"), r.skip("with"):
		n.names = r.selectedInto()
	case r.skip("do"):
		n.names = r.rolesInCode()
	}
	return n
}

func (n *needs) readCreate(r reader) {
	r.skip("or", "replace")
	_ = r.skip("unique") || r.skip("unlogged") || r.skip("recursive")
	object := r.object()
	head := r
	ifNew := r.skip("if", "not", "exists")
	switch {
	case object == "index":
		n.names = r.index()
	case object == "schema":
		r.skip("authorization")
		fallthrough
	case object != "":
		n.names = r.named(kinds[object])
	}
	if object == "table" && ifNew && len(r.Tokens) > 0 {
		if plain, _ := statement.Split(r.Source[:head.Tokens[0].Start] + r.Source[r.Tokens[0].Start:]); len(plain) == 1 {
			n.tables, n.ifNew = plain[0].Locks, true
		}
	}
}

// reader has the tokens of text that are not read yet.
type reader struct{ sqltoken.Text }

func read(text string) (r reader) {
	if len(text) <= maxRead {
		r.Text, _ = sqltoken.LexBounded(text)
	}
	return r
}

// skip reads words, if they come next.
func (r *reader) skip(words ...string) bool {
	if !r.Says(0, words...) {
		return false
	}
	r.Text = r.From(len(words))
	return true
}

// seek reads up to and including the next occurrence of words.
func (r *reader) seek(words ...string) bool {
	for ; len(r.Tokens) > 0; r.Tokens = r.Tokens[1:] {
		if r.skip(words...) {
			return true
		}
	}
	return false
}

// object reads a key of kinds, and returns it.
func (r *reader) object() string {
	if r.skip("user", "mapping") {
		return ""
	}
	for _, words := range [][]string{{r.Word(0), r.Word(1)}, {r.Word(0)}} {
		if object := pgname.Fold(strings.Join(words, " ")); kinds[object] != "" && r.skip(words...) {
			return object
		}
	}
	return ""
}

// name reads a name, which may have a schema.
func (r *reader) name() string {
	name, n := r.Word(0), 1
	for ; r.Word(n) == "."; n += 2 {
		name += "." + r.Word(n+1)
	}
	r.Text = r.From(n)
	return name
}

func (r reader) named(kind string) []newName {
	n := newName{kind: kind, name: r.name()}
	for i, depth := 0, 0; kind == "routine" && i < len(r.Tokens) && (i == 0 || depth > 0); i++ {
		n.signature, depth = n.signature+" "+r.Folded(i), depth+r.Tokens[i].Nesting()
	}
	return []newName{n}
}

// index reads the rest of a CREATE INDEX. PostgreSQL derives a missing name from the table's, so all such indexes of a table count as one name.
func (r reader) index() []newName {
	n := newName{kind: "index on"}
	if !r.skip("on") {
		n.kind, n.name = "relation", r.name()
		r.skip("on")
	}
	r.skip("only")
	if n.beside = r.name(); n.name == "" {
		n.name = n.beside
	}
	return []newName{n}
}

// renamed reads the rest of an ALTER.
func (r reader) renamed() []newName {
	kind := kinds[r.object()]
	r.skip("if", "exists")
	r.skip("only")
	if old := r.name(); kind != "" && r.skip("rename", "to") {
		return []newName{{kind: kind, name: r.name(), beside: old}}
	}
	return nil
}

func (r reader) selectedInto() []newName {
	if !r.seek("into") {
		return nil
	}
	r.skip("unlogged")
	r.skip("table")
	return r.named("relation")
}

// rolesInCode reads the rest of a DO. No event trigger fires for a role, so all that the code may create are locked before it runs.
func (r reader) rolesInCode() (names []newName) {
	for i := range r.Tokens {
		code, ok := sqltoken.Unquote(r.Word(i))
		if !ok {
			continue
		}
		for inner := read(code); inner.seek("create"); {
			if kinds[inner.object()] == "role" {
				names = append(names, inner.named("role")...)
			}
		}
	}
	slices.SortFunc(names, func(a, b newName) int { return strings.Compare(a.name, b.name) })
	return slices.Compact(names)
}
