package sqltoken

import (
	"slices"
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"

	"mtm/internal/base/pgname"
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
func ReadClauses(text string, tokens []Token) (c Clauses) {
	s := phrase(tokens)
	note := func(clause Clauses, said bool) {
		if said {
			c |= clause
		}
	}
	creates, altersTable := s.begins(t.Token_CREATE), s.begins(t.Token_ALTER, t.Token_TABLE)
	altersRows := altersTable || slices.ContainsFunc([]t.Token{t.Token_FOREIGN, t.Token_INDEX, t.Token_DOMAIN_P, t.Token_TYPE_P},
		func(kind t.Token) bool { return s.begins(t.Token_ALTER, kind) })
	note(Many, s.begins(t.Token_ALTER, t.Token_DEFAULT) || s.begins(t.Token_DROP, t.Token_OWNED) || s.begins(t.Token_REASSIGN) ||
		(s.begins(t.Token_GRANT) || s.begins(t.Token_REVOKE)) && s.has(t.Token_ON, t.Token_ALL))
	note(Extension, s.begins(t.Token_CREATE, t.Token_EXTENSION) || s.begins(t.Token_ALTER, t.Token_EXTENSION))
	onlyOwner := altersTable && len(s) > 3 && s[len(s)-3:].begins(t.Token_OWNER, t.Token_TO) && !s.has(',')
	note(RunsCode, altersRows && !onlyOwner || c&Extension != 0 || creates && (s.has(t.Token_INDEX) || s.has(t.Token_PARTITION)))
	note(Database, s.has(t.Token_ON, t.Token_DATABASE) || s.has(t.Token_IN_P, t.Token_DATABASE))
	note(Like, creates && (s.has('(', t.Token_LIKE) || s.has(',', t.Token_LIKE)))
	note(FullIdentity, altersTable && s.has(t.Token_REPLICA, t.Token_IDENTITY_P, t.Token_FULL))
	note(OnlyCasts, altersTable && s.onlyCasts(text))
	note(OnlyKeys, altersTable && s[2:].computesOnlyKeys(text) || (s.begins(t.Token_CREATE, t.Token_INDEX) || s.begins(t.Token_CREATE, t.Token_UNIQUE, t.Token_INDEX)) &&
		!s.has(t.Token_WHERE) && s.depth() == 1)
	return c
}

// computesOnlyKeys reports whether what follows ALTER TABLE has one action, which adds a key or a plain column, sets a default, renames or drops.
func (s phrase) computesOnlyKeys(text string) bool {
	s = s.without(t.Token_IF_P, t.Token_EXISTS).without(t.Token_ONLY)
	for s = s.from(1); s.begins('.'); {
		s = s.from(2)
	}
	depth := 0
	for _, tok := range s {
		if depth += tok.Nesting(); depth == 0 && tok.Code == ',' {
			return false
		}
	}
	switch {
	case s.begins(t.Token_ALTER):
		return s.from(1).without(t.Token_COLUMN).from(1).begins(t.Token_SET, t.Token_DEFAULT)
	case s.begins(t.Token_ADD_P, t.Token_CONSTRAINT):
		s = s.from(3)
	case s.begins(t.Token_ADD_P):
		if s = s.from(1); s.without(t.Token_COLUMN).without(t.Token_IF_P, t.Token_NOT, t.Token_EXISTS).from(1).isPlainColumn(text) {
			return true
		}
	default:
		return s.begins(t.Token_RENAME) || s.begins(t.Token_DROP)
	}
	return s.begins(t.Token_PRIMARY) || s.begins(t.Token_UNIQUE) || s.begins(t.Token_FOREIGN)
}

// plainTypes are names of PostgreSQL's types that are not keywords. mtm.keys_run_code has the same list, and finds a user's type with such a name.
var plainTypes = []string{"text", "uuid", "json", "jsonb", "date", "timestamptz", "bytea", "bool", "int2", "int4", "int8", "float4", "float8", "inet"}

// isPlainColumn reports whether what follows a new column's name is a type of PostgreSQL's, and at most NOT NULL and a constant default.
// PostgreSQL then rewrites no row.
func (s phrase) isPlainColumn(text string) bool {
	keywords := []t.Token{t.Token_SMALLINT, t.Token_INT_P, t.Token_INTEGER, t.Token_BIGINT, t.Token_REAL, t.Token_FLOAT_P, t.Token_NUMERIC, t.Token_DECIMAL_P,
		t.Token_BOOLEAN_P, t.Token_VARCHAR, t.Token_CHARACTER, t.Token_CHAR_P, t.Token_TIMESTAMP, t.Token_TIME, t.Token_INTERVAL}
	if len(s) == 0 || !slices.Contains(keywords, s[0].Code) && !slices.Contains(plainTypes, pgname.Fold(text[s[0].Start:s[0].End])) {
		return false
	}
	if s = s.from(1).without(t.Token_VARYING).without('(', t.Token_ICONST, ')').without('(', t.Token_ICONST, ',', t.Token_ICONST, ')'); s.from(1).begins(t.Token_TIME, t.Token_ZONE) {
		s = s.from(3)
	}
	s = s.without(t.Token_NOT).without(t.Token_NULL_P)
	for _, constant := range []t.Token{t.Token_ICONST, t.Token_FCONST, t.Token_SCONST, t.Token_TRUE_P, t.Token_FALSE_P, t.Token_NULL_P} {
		s = s.without(t.Token_DEFAULT, constant)
	}
	return len(s.without(t.Token_NOT).without(t.Token_NULL_P).without(';')) == 0
}

// depth is how deep its parentheses go.
func (s phrase) depth() (deepest int) {
	depth := 0
	for _, tok := range s {
		depth += tok.Nesting()
		deepest = max(deepest, depth)
	}
	return deepest
}

// phrase is a run of tokens.
type phrase []Token

func (s phrase) begins(codes ...t.Token) bool {
	return len(s) >= len(codes) && slices.EqualFunc(s[:len(codes)], codes, func(tok Token, code t.Token) bool { return tok.Code == code })
}

func (s phrase) from(i int) phrase { return s[min(i, len(s)):] }

// without is s behind those tokens, if it begins with them.
func (s phrase) without(codes ...t.Token) phrase {
	if s.begins(codes...) {
		return s[len(codes):]
	}
	return s
}

func (s phrase) has(codes ...t.Token) bool {
	for i := range s {
		if s[i:].begins(codes...) {
			return true
		}
	}
	return false
}

// onlyCasts reports whether each USING is that of "column TYPE type USING column::type", as object mappers write it.
func (s phrase) onlyCasts(text string) bool {
	same := func(a, b Token) bool { return text[a.Start:a.End] == text[b.Start:b.End] }
	for using := range s {
		if s[using].Code != t.Token_USING {
			continue
		}
		end := using
		for depth := 0; end < len(s) && (depth > 0 || s[end].Code != ','); end++ {
			depth += s[end].Nesting()
		}
		column := using - (end - using - 1) // both sides have as many tokens
		if end-using < 4 || column < 0 || s[column+1].Code != t.Token_TYPE_P || s[using+2].Code != t.Token_TYPECAST ||
			s[max(column-1, 0)].Code == t.Token_SET || !same(s[column], s[using+1]) || !slices.EqualFunc(s[column+2:using], s[using+3:end], same) {
			return false
		}
	}
	return true
}
