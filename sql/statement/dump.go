package statement

import (
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"
)

// DumpStep says what a statement of a dump does to its server.
type DumpStep uint8

// The steps. Name is that of the DumpCommand.
const (
	StepDatabase   DumpStep = iota + 1 // what its DatabaseCommand says
	StepOwner                          // gives database Name an owner
	StepNoTemplate                     // lets database Name be dropped, by an UPDATE of pg_database
	StepRole                           // creates or drops role Name, or sets its attributes
	StepRoleDetail                     // a membership, setting or comment of a role
	StepTablespace                     // creates or drops a tablespace
	StepDefine                         // DDL on an object of the session's database
	StepCopy                           // COPY FROM STDIN
)

// DumpCommand is a statement in one of the forms that pg_dump and pg_dumpall write.
type DumpCommand struct {
	DatabaseCommand
	Step DumpStep // 0: it is none
	Tag  string   // PostgreSQL's command tag, up to StepTablespace
}

// ParseDumpCommand reads a text of one statement. It does not check the syntax.
func ParseDumpCommand(text string) (c DumpCommand) {
	all, _ := lex(text) // none, if PostgreSQL cannot read it either
	first := true
	for one := range all.Statements() {
		if !first {
			return DumpCommand{}
		}
		c, first = words{one}.dumpCommand(), false
	}
	return c
}

func (w words) dumpCommand() (c DumpCommand) {
	if c.DatabaseCommand = w.databaseCommand(); c.Verb != 0 {
		c.Step, c.Tag = StepDatabase, c.Verb.Tag()
		return c
	}
	c.Tag = strings.ToUpper(w.Word(0) + " " + w.Word(1))
	last, defines := len(w.Tokens)-1, w.Among(0, t.Token_CREATE, t.Token_DROP)
	switch {
	case w.Is(0, t.Token_ALTER, t.Token_DATABASE) && w.At(3) == t.Token_OWNER:
		c.Step, c.Name = StepOwner, c.read(w, 2)
	case w.At(0) == t.Token_UPDATE && w.Source[w.Tokens[0].Start:w.Tokens[last].Start] == noTemplate:
		c.Step, c.Name, c.Tag = StepNoTemplate, c.read(w, last), "UPDATE 1"
	case defines && w.At(1) == t.Token_ROLE && (last == 2 || last == 4 && w.At(2) == t.Token_IF_P):
		c.Step, c.Name = StepRole, c.read(w, last)
	case w.Is(0, t.Token_ALTER, t.Token_ROLE) && w.At(3) == t.Token_WITH:
		c.Step, c.Name = StepRole, c.read(w, 2)
	case w.Is(0, t.Token_ALTER, t.Token_ROLE) && w.At(3) == t.Token_SET && !w.Has(t.Token_FROM):
		c.Step = StepRoleDetail
	case w.Is(0, t.Token_COMMENT, t.Token_ON, t.Token_ROLE):
		c.Step, c.Tag = StepRoleDetail, "COMMENT"
	case w.At(0) == t.Token_GRANT && !w.Has(t.Token_ON):
		c.Step, c.Tag = StepRoleDetail, "GRANT ROLE"
	case defines && w.At(1) == t.Token_TABLESPACE:
		c.Step = StepTablespace
	case w.At(0) == t.Token_COPY && w.Has(t.Token_STDIN):
		c.Step = StepCopy
	case defines, w.Among(0, t.Token_ALTER, t.Token_GRANT, t.Token_REVOKE) && !w.Has(t.Token_DATABASE, t.Token_TABLESPACE, t.Token_PARAMETER):
		c.Step = StepDefine
	}
	return c
}

// noTemplate is a StepNoTemplate without its name.
const noTemplate = "UPDATE pg_catalog.pg_database SET datistemplate = false WHERE datname = "

// MayBeAboutServer is a cheap test that a dump's StepNoTemplate or StepRole passes.
func MayBeAboutServer(text string) bool {
	const longest = 1 << 10 // bytes: attributes, a name and a password's verifier
	return len(text) <= longest && (strings.Contains(text, noTemplate) || strings.Contains(text, " ROLE "))
}
