package pgtest

import (
	"encoding/json"

	"mtm/logrep/internal/ddl"
)

// DDL is what a gateway sends for a statement.
func DDL(d ddl.Message) []string {
	d.V = 1
	if d.SearchPath == "" {
		d.SearchPath = `"$user", public`
	}
	content, _ := json.Marshal(d)
	return []string{
		Say("mtm.ddl", string(content)),
		d.Text,
		Say("mtm.ddlend", ""),
	}
}

// Text is DDL for a statement with default settings.
func Text(sql string) []string { return DDL(ddl.Message{Text: sql}) }

// Join concatenates lists of statements.
func Join(lists ...[]string) (all []string) {
	for _, l := range lists {
		all = append(all, l...)
	}
	return all
}
