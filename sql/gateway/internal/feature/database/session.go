package database

import (
	"encoding/hex"
	"strings"

	"mtm"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// restoringSQL tells a session that restores a dump by the settings that every dump begins with. Some drivers set two of them as well.
// pg_dump adds row_security; pg_dumpall adds nothing, and its output needs psql. Any role can pass this test, so it gives no right.
const restoringSQL = `(SELECT COALESCE(names OPERATOR(pg_catalog.@>) '{client_encoding,standard_conforming_strings}'
		AND ('row_security' = ANY (names) OR pg_catalog.cardinality(names) = 2 OR pg_catalog.current_setting('application_name') = 'psql'), false)
	FROM (SELECT pg_catalog.array_agg(name) FROM pg_catalog.pg_settings
		WHERE source = 'session' AND name OPERATOR(pg_catalog.!~) 'transaction_') s (names))`

// Question asks a session for what Read needs: each part in UTF-8 and hex. $1 is the statement.
var Question = plan.Qualify(`SELECT pg_catalog.string_agg(pg_catalog.encode(pg_catalog.convert_to(part, 'UTF8'), 'hex'), ' ')
	FROM pg_catalog.unnest(ARRAY[current_user::pg_catalog.text, pg_catalog.current_database()::pg_catalog.text, $1::pg_catalog.text,
		` + restoringSQL + `::pg_catalog.text, pg_catalog.current_setting('transaction_read_only'), pg_catalog.current_setting('row_security')]) part`)

// Read takes the answer to Question. readOnly is PostgreSQL's view, which in a replicated database is the guard.
func Read(answer string) (c Command, readOnly bool) {
	var parts [6]string
	for i, field := range strings.SplitN(answer, " ", len(parts)) {
		part, _ := hex.DecodeString(field) // PostgreSQL has encoded it
		parts[i] = string(part)
	}
	parsed := statement.ParseDumpCommand(parts[2])
	c = Command{DatabaseCommand: parsed.DatabaseCommand, Role: parts[0], Current: parts[1], Text: parts[2]}
	if parts[3] == "true" {
		c.Restores, c.Single = parsed.Step, parts[5] == "off"
	}
	return c, parts[4] == "on"
}

// IsRemark reports whether e, a result of Feature.Run, is a notice or a warning.
func IsRemark(e *mtm.Error) bool { return e != nil && (e.Code == mtm.CodeSuccess || e.Code == "01000") }

// ErrStopped ends a session that has failed to empty the home. psql would otherwise go on.
var ErrStopped = &mtm.Error{
	Code: "55000", Msg: "terminating the restore, which would add its rows to the old ones",
	Hint: "Remove the cause of the last error, and restore the dump again.",
}

// Stops reports whether result calls for ErrStopped.
func (c Command) Stops(home string, result *mtm.Error) bool {
	return c.Restores != 0 && c.Verb == statement.DropDatabase && c.Name == home && result != nil && !IsRemark(result)
}
