package ddltext

import (
	"iter"
	"slices"
	"strings"

	"mtm/internal/pg/pgname"
)

// An ordinary role's DDL is replayed in a SECURITY DEFINER procedure, so that no code that it runs can return to the worker's rights. There PostgreSQL
// refuses to set role and session_authorization, and even to check a value that a statement only stores, as ALTER ROLE … SET role does.

// roleClause returns the index of the token after SET or RESET in the first clause that names one of those settings, or with all set in RESET ALL.
// It returns -1 if there is none before a routine's SQL body.
func (s Text) roleClause(all bool) int {
	for i := range s.outerTokens() {
		verb, next := s.Folded(i), pgname.Fold(s.nameAt(i+1))
		switch {
		case verb != "set" && verb != "reset", s.Folded(i+2) == ".":
		case next == "role", next == "session_authorization", next == "session" && s.Folded(i+2) == "authorization", all && next == "all":
			return i + 1
		}
	}
	return -1
}

// outerTokens yields the indexes at which a clause may begin: outside parentheses, and before a routine's SQL body.
func (s Text) outerTokens() iter.Seq[int] {
	return func(yield func(int) bool) {
		depth := 0
		for i := 2; i < len(s.Tokens)-1; i++ {
			depth += s.Tokens[i].Nesting()
			if depth <= 0 && (s.Says(i, "begin", "atomic") || !yield(i)) {
				return
			}
		}
	}
}

func (s Text) createsRoutine() bool {
	return s.Folded(0) == "create" && (s.isRoutine(1) || s.Folded(1) == "or" && s.isRoutine(3))
}

// roleSettingAt returns where ALTER ROLE name [IN DATABASE name] has its SET or RESET. For another statement, it is past the last token.
func (s Text) roleSettingAt() int {
	switch {
	case !s.Says(0, "alter", "role") && !s.Says(0, "alter", "user"):
		return len(s.Tokens)
	case s.Folded(3) == "in":
		return 6
	}
	return 3
}

// isOneStatement reports whether text is no more than that, however PostgreSQL reads its quotes.
func isOneStatement(text string) bool {
	return !strings.Contains(strings.TrimRight(text, "; \t\r\n"), ";")
}

func (s Text) isRoutine(i int) bool {
	return slices.Contains([]string{"function", "procedure", "routine"}, s.Folded(i))
}

// AltersRoleSetting reports whether d stores or removes such a setting, and is one statement of a kind that evaluates no expression and calls no
// user's function. The worker may then replay it after SET ROLE.
func (d *Message) AltersRoleSetting() bool {
	s := ScanText(d.Text, d.Escapes())
	if s.Folded(0) != "alter" || !isOneStatement(d.Text) {
		return false
	}
	if s.isRoutine(1) { // A SECURITY DEFINER function may have run it as a role that the session cannot set.
		return s.roleClause(d.EnterRole() == "") >= 0
	}
	return s.roleClause(true) == s.roleSettingAt()+1
}

// RoleClauseEdit returns, for a CREATE FUNCTION or PROCEDURE with SET role, an edit that stores the value in a harmless setting instead. That statement
// may run a user's code. After its replay, the caller must give the routine the settings that it has on the origin.
func (s Text) RoleClauseEdit() (_ Edit, needed bool) {
	if !s.createsRoutine() {
		return Edit{}, false
	}
	at := s.roleClause(false)
	if at < 0 || s.Folded(at) == "session" {
		return Edit{}, false
	}
	text := " application_name "
	if s.Folded(at-1) == "set" && !slices.Contains([]string{"=", "to", "from"}, s.Folded(at+1)) {
		text += "= "
	}
	return Edit{at, at, text}, true
}
