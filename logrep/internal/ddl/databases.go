package ddl

import (
	"slices"
	"strings"

	"mtm/internal/base/sqltoken"
)

// OwnedDatabase is the database of ALTER DATABASE … OWNER TO, SET or RESET.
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
	if quoted, is := strings.CutPrefix(name, `"`); is {
		return strings.ReplaceAll(strings.TrimSuffix(quoted, `"`), `""`, `"`)
	}
	return sqltoken.Fold(name)
}

// databaseList is the token at which a statement's list of databases begins; 0: it has none.
func (s Text) databaseList() int {
	if s.word(0) == "alter" && (s.word(1) == "role" || s.word(1) == "user") && s.word(3) == "in" && s.word(4) == "database" {
		return 5
	}
	on := s.find("on")
	if !slices.Contains([]string{"grant", "revoke", "security"}, s.word(0)) || on < 0 || s.word(on+1) != "database" ||
		slices.Contains([]string{"to", "from", ",", "."}, s.word(on+2)) { // a table of that name
		return 0
	}
	return on + 2
}

// NamedDatabases are those of GRANT, REVOKE or SECURITY LABEL … ON DATABASE, and of ALTER ROLE … IN DATABASE. It gives none if a name is
// written with escapes.
func (s Text) NamedDatabases() (names []string) {
	for i := s.databaseList(); i > 0 && i < len(s.tokens); i += 2 {
		if strings.HasPrefix(strings.ToLower(s.text[s.tokens[i].Start:s.tokens[i].End]), `u&"`) {
			return nil
		}
		if names = append(names, s.nameAt(i)); s.word(i+1) != "," {
			break
		}
	}
	return names
}

// WithDatabases is the text with another list in the place of NamedDatabases.
func (s Text) WithDatabases(list string) string {
	first := s.databaseList()
	return s.Edited([]Edit{{First: first, Last: first + 2*(len(s.NamedDatabases())-1), Text: list}})
}
