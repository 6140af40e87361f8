package ddl

import "encoding/json"

// Report is the content of a logical message "mtm.report": what a DDL statement did at its origin. sql/schema writes it (replay.sql)
// and compares it (replay_check.sql); these are the fields that decide how the statement is replayed.
type Report struct {
	V         int               `json:"v"` // 1
	Tag       string            `json:"tag"`
	Parts     []DefinitionPart  `json:"parts"`
	Instead   []string          `json:"instead"`   // statements to run in place of the text; nil: the text runs
	Emptied   []TableName       `json:"emptied"`   // tables whose rows follow, and need not be computed here
	RunsCode  bool              `json:"runs_code"` // the replay may call functions that write
	Validated []json.RawMessage `json:"validated"` // CHECK constraints that need not be validated here
	Index     json.RawMessage   `json:"index"`     // for mtm.switch_index, which may stand for the text

	Configured []string `json:"configured"` // the settings of a routine, as name=value

	Raw string `json:"-"`
}

// DefinitionPart is a column, a constraint or the like, as the origin prints it.
type DefinitionPart struct {
	Shape   string `json:"shape"`
	Printed string `json:"printed"`
}

// TableName is unquoted.
type TableName struct {
	Schema string `json:"schema"`
	Name   string `json:"name"`
}

// RowsFollow reports whether the statement's row changes are applied, for what stands for it makes an empty table. r may be nil.
func (r *Report) RowsFollow() bool {
	return r != nil && r.Instead != nil && (r.Tag == "CREATE TABLE AS" || r.Tag == "SELECT INTO")
}
