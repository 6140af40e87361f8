package sqltoken

import (
	"slices"
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"
)

// Clauses are the facts of a DDL statement that only its text has, or that are needed before it runs.
type Clauses uint8

// The clauses. sql/schema/clauses.sql says what follows from each.
const (
	Many         Clauses = 1 << iota // its effect depends on which objects there are
	RunsCode                         // it may run users' code
	Extension                        // it may run an extension's script
	Database                         // it may name a database
	Like                             // it creates a table LIKE another
	FullIdentity                     // ALTER TABLE … REPLICA IDENTITY FULL
	OnlyCasts                        // ALTER TABLE in which each new type of a column is a cast of the old value
	OnlyKeys                         // it computes nothing but the keys of columns, so only their operators and casts may be users' code
)

// String lists the clauses as schema mtm names them.
func (c Clauses) String() string {
	var names []string
	for i, name := range [...]string{"many", "code", "extension", "database", "like", "full", "casts", "keys"} {
		if c&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, " ")
}

// ReadClauses reads one statement. The result means nothing unless PostgreSQL accepts its syntax.
func ReadClauses(x Text) (c Clauses) {
	note := func(clause Clauses, said bool) {
		if said {
			c |= clause
		}
	}
	creates, altersTable := x.Is(0, t.Token_CREATE), x.Is(0, t.Token_ALTER, t.Token_TABLE)
	altersRows := altersTable || slices.ContainsFunc([]t.Token{t.Token_FOREIGN, t.Token_INDEX, t.Token_DOMAIN_P, t.Token_TYPE_P},
		func(kind t.Token) bool { return x.Is(0, t.Token_ALTER, kind) })
	note(Many, x.Is(0, t.Token_ALTER, t.Token_DEFAULT) || x.Is(0, t.Token_DROP, t.Token_OWNED) || x.Is(0, t.Token_REASSIGN) ||
		(x.Is(0, t.Token_GRANT) || x.Is(0, t.Token_REVOKE)) && x.Contains(t.Token_ON, t.Token_ALL))
	note(Extension, x.Is(0, t.Token_CREATE, t.Token_EXTENSION) || x.Is(0, t.Token_ALTER, t.Token_EXTENSION))
	onlyOwner := altersTable && len(x.Tokens) > 3 && x.Is(len(x.Tokens)-3, t.Token_OWNER, t.Token_TO) && !x.Contains(',')
	note(RunsCode, altersRows && !onlyOwner || c&Extension != 0 || creates && (x.Contains(t.Token_INDEX) || x.Contains(t.Token_PARTITION)))
	note(Database, x.Contains(t.Token_ON, t.Token_DATABASE) || x.Contains(t.Token_IN_P, t.Token_DATABASE))
	note(Like, creates && (x.Contains('(', t.Token_LIKE) || x.Contains(',', t.Token_LIKE)))
	note(FullIdentity, altersTable && x.Contains(t.Token_REPLICA, t.Token_IDENTITY_P, t.Token_FULL))
	note(OnlyCasts, altersTable && x.onlyCasts())
	note(OnlyKeys, altersTable && x.From(2).computesOnlyKeys() || (x.Is(0, t.Token_CREATE, t.Token_INDEX) || x.Is(0, t.Token_CREATE, t.Token_UNIQUE, t.Token_INDEX)) &&
		!x.Contains(t.Token_WHERE) && x.depth() == 1)
	return c
}

// computesOnlyKeys reports whether what follows ALTER TABLE has one action, which adds a key or a plain column, sets a default, renames or drops.
func (x Text) computesOnlyKeys() bool {
	x = x.Past(t.Token_IF_P, t.Token_EXISTS).Past(t.Token_ONLY)
	for x = x.From(1); x.Is(0, '.'); {
		x = x.From(2)
	}
	switch {
	case len(x.Items()) > 1:
		return false
	case x.Is(0, t.Token_ALTER):
		return x.From(1).Past(t.Token_COLUMN).From(1).Is(0, t.Token_SET, t.Token_DEFAULT)
	case x.Is(0, t.Token_ADD_P, t.Token_CONSTRAINT):
		x = x.From(3)
	case x.Is(0, t.Token_ADD_P):
		if x = x.From(1); x.Past(t.Token_COLUMN).Past(t.Token_IF_P, t.Token_NOT, t.Token_EXISTS).From(1).isPlainColumn() {
			return true
		}
	default:
		return x.Is(0, t.Token_RENAME) || x.Is(0, t.Token_DROP)
	}
	return x.Is(0, t.Token_PRIMARY) || x.Is(0, t.Token_UNIQUE) || x.Is(0, t.Token_FOREIGN)
}

// plainTypes are names of PostgreSQL's types that are not keywords. mtm.keys_run_code has the same list, and finds a user's type with such a name.
var plainTypes = []string{"text", "uuid", "json", "jsonb", "date", "timestamptz", "bytea", "bool", "int2", "int4", "int8", "float4", "float8", "inet"}

// isPlainColumn reports whether what follows a new column's name is a type of PostgreSQL's, and at most NOT NULL and a constant default.
// PostgreSQL then rewrites no row.
func (x Text) isPlainColumn() bool {
	keywords := []t.Token{t.Token_SMALLINT, t.Token_INT_P, t.Token_INTEGER, t.Token_BIGINT, t.Token_REAL, t.Token_FLOAT_P, t.Token_NUMERIC, t.Token_DECIMAL_P,
		t.Token_BOOLEAN_P, t.Token_VARCHAR, t.Token_CHARACTER, t.Token_CHAR_P, t.Token_TIMESTAMP, t.Token_TIME, t.Token_INTERVAL}
	if !x.Among(0, keywords...) && !slices.Contains(plainTypes, x.Folded(0)) {
		return false
	}
	if x = x.From(1).Past(t.Token_VARYING).Past('(', t.Token_ICONST, ')').Past('(', t.Token_ICONST, ',', t.Token_ICONST, ')'); x.From(1).Is(0, t.Token_TIME, t.Token_ZONE) {
		x = x.From(3)
	}
	x = x.Past(t.Token_NOT).Past(t.Token_NULL_P)
	for _, constant := range []t.Token{t.Token_ICONST, t.Token_FCONST, t.Token_SCONST, t.Token_TRUE_P, t.Token_FALSE_P, t.Token_NULL_P} {
		x = x.Past(t.Token_DEFAULT, constant)
	}
	return len(x.Past(t.Token_NOT).Past(t.Token_NULL_P).Past(';').Tokens) == 0
}

// depth is how deep its parentheses go.
func (x Text) depth() (deepest int) {
	depth := 0
	for _, tok := range x.Tokens {
		depth += tok.Nesting()
		deepest = max(deepest, depth)
	}
	return deepest
}

// onlyCasts reports whether each USING is that of "column TYPE type USING column::type", as object mappers write it.
func (x Text) onlyCasts() bool {
	same := func(a, b Token) bool { return x.Source[a.Start:a.End] == x.Source[b.Start:b.End] }
	for _, action := range x.Items() {
		using, all := action.Find(t.Token_USING), action.Tokens
		column := using - (len(all) - using - 1) // both sides have as many tokens
		if using >= 0 && (len(all)-using < 4 || column < 0 || action.At(column+1) != t.Token_TYPE_P || action.At(using+2) != t.Token_TYPECAST ||
			action.At(column-1) == t.Token_SET || !same(all[column], all[using+1]) || !slices.EqualFunc(all[column+2:using], all[using+3:], same)) {
			return false
		}
	}
	return true
}
