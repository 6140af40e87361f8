package statement

import (
	"slices"

	t "github.com/pganalyze/pg_query_go/v6"
)

// This file answers what the gateway asks in a database that is not replicated. Each method takes the text that the statement was found in.

func (s *Statement) words(text string) words {
	w, _ := lex(s.Text(text))
	return w
}

// NeedsOwnQuery reports whether the statement may behave otherwise if another follows it in one Query, which makes a transaction block of them.
func (s *Statement) NeedsOwnQuery(text string) bool {
	switch s.Kind {
	case Read, CopyFrom:
		return false
	case Write:
		return s.words(text).Among(0, t.Token_CALL, t.Token_DO)
	default:
		return s.words(text).At(0) != t.Token_COPY
	}
}

// SetsPassword reports whether the statement is a CREATE ROLE or ALTER ROLE with a password.
func (s *Statement) SetsPassword(text string) bool {
	if s.Kind != DDL || !containsFold(s.Text(text), "password") {
		return false
	}
	w := s.words(text)
	return w.Among(1, t.Token_ROLE, t.Token_USER, t.Token_GROUP_P) && !w.Is(2, t.Token_MAPPING, t.Token_FOR) && !w.Is(2, t.Token_MAPPING, t.Token_IF_P) &&
		w.Has(t.Token_PASSWORD)
}

// CommitsRoles reports whether the statement is a DO that may change roles and then commit by itself.
func (s *Statement) CommitsRoles(text string) bool {
	return s.Body.Commands&(Anonymous|ChangesRoles) == Anonymous|ChangesRoles && slices.Contains(s.words(text).allWords(maxNesting), "commit")
}
