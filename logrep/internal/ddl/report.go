package ddl

import "encoding/json"

// Report is the content of an "mtm.report" logical message, which describes the effect of a DDL statement on its origin. SQL functions write it
// (sql/schema/replay.sql) and compare it (replay_check.sql). This struct has only the fields that decide how the statement is replayed.
type Report struct {
	V         int               `json:"v"` // V is the version of the format, which is 1.
	Tag       string            `json:"tag"`
	Parts     []DefinitionPart  `json:"parts"`
	Instead   []string          `json:"instead"`   // Instead has statements to run in place of the original text, or is nil.
	Emptied   []TableName       `json:"emptied"`   // Emptied lists the tables whose rows follow in the payload, and need not be computed here.
	RunsCode  bool              `json:"runs_code"` // RunsCode is set if the replay may call functions that write.
	Validated []json.RawMessage `json:"validated"` // Validated lists the CHECK constraints that other nodes need not validate again.
	// Index is the argument for mtm.switch_index, which may replace the replay of a concurrent CREATE or DROP INDEX.
	Index json.RawMessage `json:"index"`

	Configured []string `json:"configured"` // Configured has the SET clauses of a function or procedure, as name=value.

	Raw string `json:"-"`
}

// DefinitionPart is one part of an object's definition, such as a column or a constraint, as text that the origin printed from its catalog.
type DefinitionPart struct {
	Shape   string `json:"shape"`
	Printed string `json:"printed"`
}

// TableName is the schema and name of a table, both unquoted.
type TableName struct {
	Schema string `json:"schema"`
	Name   string `json:"name"`
}

// RowsFollow reports whether the statement's row changes must be applied, because r.Instead replaces a CREATE TABLE AS or SELECT INTO with
// statements that create an empty table. r may be nil.
func (r *Report) RowsFollow() bool {
	return r != nil && r.Instead != nil && (r.Tag == "CREATE TABLE AS" || r.Tag == "SELECT INTO")
}
