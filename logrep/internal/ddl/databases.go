package ddl

import (
	"slices"
	"strings"

	"mtm/internal/base/pgname"
	"mtm/internal/base/sqltoken"
)

// OwnedDatabase returns the database name if s is an ALTER DATABASE with OWNER TO, SET or RESET.
func (s Text) OwnedDatabase() (name string, is bool) {
	if s.word(0) != "alter" || s.word(1) != "database" || s.word(3) != "owner" && s.word(3) != "set" && s.word(3) != "reset" {
		return "", false
	}
	return s.nameAt(2), true
}

func (s Text) nameAt(i int) string {
	name := s.text[s.tokens[i].Start:s.tokens[i].End]
	if strings.HasPrefix(s.word(i), `u&"`) {
		name, _ = sqltoken.Unquote(name)
		return name
	}
	return pgname.Read(name)
}

// databaseList returns the index of the first name after ON DATABASE (as in GRANT) or IN DATABASE (in ALTER ROLE), or 0 if there is none.
func (s Text) databaseList() int {
	if s.word(0) == "alter" && (s.word(1) == "role" || s.word(1) == "user") && s.word(3) == "in" && s.word(4) == "database" {
		return 5
	}
	on := s.find("on")
	if !slices.Contains([]string{"grant", "revoke", "security"}, s.word(0)) || on < 0 || s.word(on+1) != "database" ||
		// In these cases "database" is the name of a table or schema, not the keyword.
		slices.Contains([]string{"to", "from", ",", "."}, s.word(on+2)) {
		return 0
	}
	return on + 2
}

// NamedDatabases returns the database names in a GRANT, REVOKE or SECURITY LABEL with ON DATABASE, or in an ALTER ROLE with IN DATABASE. It returns
// nil if a name is written with Unicode escapes.
func (s Text) NamedDatabases() (names []string) {
	for i := s.databaseList(); i > 0 && i < len(s.tokens); i += 2 {
		if strings.HasPrefix(pgname.Fold(s.text[s.tokens[i].Start:s.tokens[i].End]), `u&"`) {
			return nil
		}
		if names = append(names, s.nameAt(i)); s.word(i+1) != "," {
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
