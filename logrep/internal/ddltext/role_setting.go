package ddltext

import (
	"slices"
	"strings"

	"mtm/internal/pg/pgname"
)

// An ordinary role's DDL is replayed in a SECURITY DEFINER procedure, so that no code that it runs can return to the worker's rights. There PostgreSQL
// refuses to set role and session_authorization, and even to check a value that a statement only stores, as ALTER ROLE … SET role does.

// roleClause returns the index of the token after SET or RESET in the first clause that names one of those settings, or with all set in RESET ALL.
// It returns -1 if there is none before a routine's SQL body.
func (s Text) roleClause(all bool) int {
	depth := 0
	for i := 2; i < len(s.Tokens)-1; i++ {
		if depth += s.Tokens[i].Nesting(); depth > 0 {
			continue
		}
		verb, next := s.Folded(i), pgname.Fold(s.nameAt(i+1))
		switch {
		case verb == "begin" && next == "atomic":
			return -1
		case verb != "set" && verb != "reset", s.Folded(i+2) == ".":
		case next == "role", next == "session_authorization", next == "session" && s.Folded(i+2) == "authorization", all && next == "all":
			return i + 1
		}
	}
	return -1
}

func (s Text) isRoutine(i int) bool {
	return slices.Contains([]string{"function", "procedure", "routine"}, s.Folded(i))
}

// AltersRoleSetting reports whether d stores or removes such a setting, and is one statement of a kind that evaluates no expression and calls no
// user's function. The worker may then replay it after SET ROLE.
func (d *Message) AltersRoleSetting() bool {
	s := ScanText(d.Text, d.Escapes())
	if s.Folded(0) != "alter" || strings.Contains(strings.TrimRight(d.Text, "; \t\r\n"), ";") { // so it is one statement, however PostgreSQL reads its quotes
		return false
	}
	if s.isRoutine(1) { // A SECURITY DEFINER function may have run it as a role that the session cannot set.
		return s.roleClause(d.EnterRole() == "") >= 0
	}
	at := 4 // ALTER ROLE name [IN DATABASE name] SET role
	if s.Folded(3) == "in" {
		at = 7
	}
	return (s.Folded(1) == "role" || s.Folded(1) == "user") && s.roleClause(true) == at
}

// RoleClauseEdit returns, for a CREATE FUNCTION or PROCEDURE with SET role, an edit that stores the value in a harmless setting instead. That statement
// may run a user's code. After its replay, the caller must give the routine the settings that it has on the origin.
func (s Text) RoleClauseEdit() (_ Edit, needed bool) {
	if s.Folded(0) != "create" || !s.isRoutine(1) && (s.Folded(1) != "or" || !s.isRoutine(3)) {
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
