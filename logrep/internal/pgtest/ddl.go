package pgtest

import (
	"mtm/internal/text/anybytes"
	"mtm/logrep/internal/ddltext"
)

// DDL returns the statements that the gateway sends for one DDL statement: the statement itself, between the messages mtm.ddl and mtm.ddlend.
func DDL(d ddltext.Message) []string {
	d.V = 1
	if d.SearchPath == "" {
		d.SearchPath = `"$user", public`
	}
	content, _ := anybytes.Marshal(d)
	return []string{
		Say("mtm.ddl", string(content)),
		d.Text,
		Say("mtm.ddlend", ""),
	}
}

// Text calls DDL for the statement sql, with default settings.
func Text(sql string) []string { return DDL(ddltext.Message{Text: sql}) }

// Join concatenates lists of statements.
func Join(lists ...[]string) (all []string) {
	for _, l := range lists {
		all = append(all, l...)
	}
	return all
}
