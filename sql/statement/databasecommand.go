package statement

import (
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"

	"mtm/internal/pg/pgname"
	"mtm/internal/pg/sqltoken"
)

// DatabaseVerb says what a DatabaseCommand does.
type DatabaseVerb uint8

// The verbs.
const (
	CreateDatabase DatabaseVerb = iota + 1
	DropDatabase
	RenameDatabase
	CloseDatabase // ALLOW_CONNECTIONS false
)

// Tag is PostgreSQL's command tag.
func (v DatabaseVerb) Tag() string {
	switch v {
	case CreateDatabase:
		return "CREATE DATABASE"
	case DropDatabase:
		return "DROP DATABASE"
	default:
		return "ALTER DATABASE"
	}
}

// DatabaseCommand is a statement that makes a database, or takes it away from those who know its name. Names are not cut to length.
type DatabaseCommand struct {
	Verb     DatabaseVerb
	Name     string
	NewName  string
	Template string // empty: the default
	Options  string // of CREATE, but for the template
	IfExists bool
	Force    bool
	OID      bool // it is among the Options

	Unreadable bool // a name is written with escapes
}

// ParseDatabaseCommand finds the first one in text, which is in UTF-8. It does not check the syntax.
func ParseDatabaseCommand(text string) (DatabaseCommand, bool) {
	if !containsFold(text, "database") {
		return DatabaseCommand{}, false
	}
	all, _ := lex(text) // none, if PostgreSQL cannot read it either
	for one := range all.Statements() {
		if c := (words{one}).databaseCommand(); c.Verb != 0 {
			return c, true
		}
	}
	return DatabaseCommand{}, false
}

func (w words) databaseCommand() (c DatabaseCommand) {
	switch {
	case w.Is(0, t.Token_CREATE, t.Token_DATABASE):
		c.Verb, c.Name = CreateDatabase, c.read(w, 2)
		c.readOptions(w)
	case w.Is(0, t.Token_DROP, t.Token_DATABASE):
		at := 2
		if c.IfExists = w.Is(2, t.Token_IF_P, t.Token_EXISTS); c.IfExists {
			at = 4
		}
		c.Verb, c.Name, c.Force = DropDatabase, c.read(w, at), w.At(len(w.Tokens)-2) == t.Token_FORCE && len(w.Tokens) > at+2
	case !w.Is(0, t.Token_ALTER, t.Token_DATABASE):
	case w.Is(len(w.Tokens)-3, t.Token_RENAME, t.Token_TO), w.Is(3, t.Token_RENAME, t.Token_TO):
		c.Verb, c.Name, c.NewName = RenameDatabase, c.read(w, 2), c.read(w, 5)
	case w.forbidsConnections():
		c.Verb, c.Name = CloseDatabase, c.read(w, 2)
	}
	return c
}

// readOptions takes the template out of the options. Each is a name, perhaps an equals sign, and a value.
func (c *DatabaseCommand) readOptions(w words) {
	var kept []string
	i := 3
	if w.At(i) == t.Token_WITH {
		i++
	}
	for i < len(w.Tokens) {
		from, isTemplate := i, identifier(w.Word(i)) == "template" && c.Template == ""
		c.OID = c.OID || identifier(w.Word(i)) == "oid"
		if i++; w.Is(from, t.Token_CONNECTION, t.Token_LIMIT) {
			i++
		}
		for w.At(i) == '=' || w.At(i) == '-' || w.At(i) == '+' {
			i++
		}
		if i++; !isTemplate {
			for ; from < i; from++ {
				kept = append(kept, w.Word(from))
			}
		} else if w.At(i-1) != t.Token_DEFAULT {
			c.Template = c.read(w, i-1)
		}
	}
	c.Options = strings.Join(kept, " ")
	c.Unreadable = c.Unreadable || strings.Contains(c.Options, `\`) || w.Has(t.Token_UESCAPE, t.Token_UIDENT)
}

// read gives the name that token i stands for.
func (c *DatabaseCommand) read(w words, i int) string {
	word := w.Word(i)
	switch {
	case len(word) > 2 && word[0] == '"':
		return pgname.Read(word)
	case len(word) > 2 && word[0] == '\'' && !strings.ContainsAny(word, "\\\n\r"):
		name, _ := sqltoken.Plain(word)
		return name
	case word == "" || strings.ContainsAny(word, `"'`) || word[0] == '$':
		c.Unreadable = true
		return ""
	}
	return pgname.Fold(word)
}
