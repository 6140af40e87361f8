package ddltext

import (
	"maps"
	"strings"

	"mtm/internal/pg/pgname"
	"mtm/logrep/internal/postgres"
)

// A setting with a dot in its name may belong to a library. Whether a role may store it, and with which values, depends on whether the session
// has loaded that library. The origin has decided that, so a replay must not decide again.

// libraryClause reports whether a SET or RESET of such a setting begins at token i, and returns the setting's name and the clause's last token.
func (s Text) libraryClause(i int) (name string, last int, found bool) {
	verb := s.Folded(i)
	name, last = s.nameAt(i+1), i+1
	for name != "." && s.Folded(last+1) == "." {
		name, last = name+"."+s.nameAt(last+2), last+2
	}
	switch {
	case verb != "set" && verb != "reset", name == ".", !strings.Contains(name, "."):
		return "", 0, false
	case verb == "reset":
		return name, last, true
	}
	for more := true; more; more = s.Folded(last+1) == "," {
		last += 2 // past =, TO, FROM or a comma
		if sign := s.Folded(last); sign == "-" || sign == "+" {
			last++
		}
		if s.Folded(last+1) == "uescape" {
			last += 2
		}
	}
	return name, last, last < len(s.Tokens)
}

// LibraryClauseEdits returns edits that leave those clauses out of a statement that creates or alters a routine. After its replay, the caller
// must give the routine the settings that it has on the origin.
func (s Text) LibraryClauseEdits() (edits []Edit) {
	if !s.createsRoutine() && (s.Folded(0) != "alter" || !s.isRoutine(1)) {
		return nil
	}
	for i := range s.outerTokens() {
		if _, last, found := s.libraryClause(i); found {
			edits = append(edits, Edit{i, last, " RESET application_name "})
		}
	}
	return edits
}

// LiftLibrarySetting makes d a superuser's statement, if its text s only stores or removes such a setting of a role. That runs no user's code.
func (d *Message) LiftLibrarySetting(s Text) (lifted bool) {
	name, last, found := s.libraryClause(s.roleSettingAt())
	if !found || last+1 < len(s.Tokens) && s.Folded(last+1) != ";" {
		return false
	}
	var edits []Edit
	switch s.Folded(2) {
	case "current_user", "current_role":
		edits = []Edit{{2, 2, postgres.QuoteIdent(d.Role)}}
	case "session_user":
		edits = []Edit{{2, 2, postgres.QuoteIdent(d.SessionUser)}}
	}
	text := s.Edited(edits)
	if !isOneStatement(text) {
		return false
	}
	maps.DeleteFunc(d.NamedSettings, func(other, _ string) bool { return !pgname.SameFolded(other, name) })
	d.Text, d.Role, d.SessionUser = text, "", ""
	return true
}
