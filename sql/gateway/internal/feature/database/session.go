package database

import (
	"encoding/hex"
	"strings"

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// restoringSQL is true in a session that is restoring a dump, which it recognizes by the two settings that every dump sets first. Some drivers
// set those two as well. pg_dump adds row_security; pg_dumpall adds nothing, and its output needs psql. Any role can pass this test, so it
// grants no privilege.
const restoringSQL = `(SELECT COALESCE(names OPERATOR(pg_catalog.@>) '{client_encoding,standard_conforming_strings}'
		AND ('row_security' = ANY (names) OR pg_catalog.cardinality(names) = 2 OR pg_catalog.current_setting('application_name') = 'psql'), false)
	FROM (SELECT pg_catalog.array_agg(name) FROM pg_catalog.pg_settings
		WHERE source = 'session' AND name OPERATOR(pg_catalog.!~) 'transaction_') s (names))`

// Question is the query for what the cluster must know before it runs the client's statement $1 on all nodes: the session's role and database, the
// statement itself, whether a dump is being restored, transaction_read_only and row_security. Each value is UTF-8 in hex. Read parses the result.
var Question = plan.Qualify(`SELECT pg_catalog.string_agg(pg_catalog.encode(pg_catalog.convert_to(part, ` + plan.TextEncoding + `), 'hex'), ' ')
	FROM pg_catalog.unnest(ARRAY[current_user::pg_catalog.text, pg_catalog.current_database()::pg_catalog.text, $1::pg_catalog.text,
		` + restoringSQL + `::pg_catalog.text, pg_catalog.current_setting('transaction_read_only'), pg_catalog.current_setting('row_security')]) part`)

// Read builds a Command from the result of the query Question, which describes a client's statement and its session. readOnly is PostgreSQL's
// transaction_read_only. In a replicated database that is not the client's own value, because the gateway keeps sessions read-only by default.
func Read(answer string) (c api.DatabaseCommand, readOnly bool) {
	var parts [6]string
	for i, field := range strings.SplitN(answer, " ", len(parts)) {
		part, _ := hex.DecodeString(field) // the field comes from PostgreSQL's encode(), so it is valid hex
		parts[i] = string(part)
	}
	parsed := statement.ParseDumpCommand(parts[2])
	c = api.DatabaseCommand{DatabaseCommand: parsed.DatabaseCommand, Role: parts[0], Current: parts[1], Text: parts[2]}
	if parts[3] == "true" {
		c.Restores, c.Single = parsed.Step, parts[5] == "off"
	}
	return c, parts[4] == "on"
}

// IsRemark reports whether e, a result of Feature.Run, is a notice or a warning.
func IsRemark(e *mtm.Error) bool {
	return e != nil && (e.Code == mtm.CodeSuccess || e.Code == mtm.CodeWarning)
}

// ErrStopped ends a session that restores a dump, if the dump's DROP DATABASE of the main database has failed. That database holds the cluster's
// state, so mtm empties it instead of dropping it. After a mere error, psql would continue, and add the dump's rows to the old ones.
var ErrStopped = &mtm.Error{
	Code: "55000", Msg: "terminating the restore, which would add its rows to the old ones",
	Hint: "Remove the cause of the last error, and restore the dump again.",
}

// Stops reports whether c is a dump's DROP DATABASE of the main database, named home, and has failed with result. The session must then end with
// ErrStopped, or the rest of the restore would add its rows to the old ones.
func Stops(c api.DatabaseCommand, home string, result *mtm.Error) bool {
	return c.Restores != 0 && c.Verb == statement.DropDatabase && c.Name == home && result != nil && !IsRemark(result)
}
