package ddltext

import (
	"slices"
	"strings"

	"mtm/internal/pg/pgname"
	"mtm/internal/pg/sqltoken"
)

// OwnedDatabase returns the database name if s is an ALTER DATABASE with OWNER TO, SET or RESET.
func (s Text) OwnedDatabase() (name string, is bool) {
	if s.Folded(0) != "alter" || s.Folded(1) != "database" || s.Folded(3) != "owner" && s.Folded(3) != "set" && s.Folded(3) != "reset" {
		return "", false
	}
	return s.nameAt(2), true
}

func (s Text) nameAt(i int) string {
	name := s.Word(i)
	if strings.HasPrefix(s.Folded(i), `u&"`) {
		name, _ = sqltoken.Unquote(name)
		return name
	}
	return pgname.Read(name)
}

// databaseList returns the index of the first name after ON DATABASE (as in GRANT) or IN DATABASE (in ALTER ROLE), or 0 if there is none.
func (s Text) databaseList() int {
	if s.Folded(0) == "alter" && (s.Folded(1) == "role" || s.Folded(1) == "user") && s.Folded(3) == "in" && s.Folded(4) == "database" {
		return 5
	}
	on := s.find("on")
	if !slices.Contains([]string{"grant", "revoke", "security"}, s.Folded(0)) || on < 0 || s.Folded(on+1) != "database" ||
		// In these cases "database" is the name of a table or schema, not the keyword.
		slices.Contains([]string{"to", "from", ",", "."}, s.Folded(on+2)) {
		return 0
	}
	return on + 2
}

// NamedDatabases returns the database names in a GRANT, REVOKE or SECURITY LABEL with ON DATABASE, or in an ALTER ROLE with IN DATABASE. It returns
// nil if a name is written with Unicode escapes.
func (s Text) NamedDatabases() (names []string) {
	for i := s.databaseList(); i > 0 && i < len(s.Tokens); i += 2 {
		if strings.HasPrefix(s.Folded(i), `u&"`) {
			return nil
		}
		if names = append(names, s.nameAt(i)); s.Folded(i+1) != "," {
			break
		}
	}
	return names
}

// WithDatabases returns the statement's text with list in place of its list of database names (see NamedDatabases).
func (s Text) WithDatabases(list string) string {
	first := s.databaseList()
	return s.Edited([]Edit{{First: first, Last: first + 2*(len(s.NamedDatabases())-1), Text: list}})
}
