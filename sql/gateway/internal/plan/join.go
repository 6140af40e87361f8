package plan

import (
	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/statement"
)

// Tools that load test fixtures enable or disable the triggers of all tables in one Query. Where possible, the gateway replicates such a series and
// locks its tables as one statement, so the other nodes need no message for each ("light DDL": package schema, light.sql).

// maxJoined is the most ENABLE or DISABLE TRIGGER statements that Join merges, so that all their tables can be locked in advance.
const maxJoined = 500

// AreLight returns "t" if ENABLE and DISABLE TRIGGER statements may be merged: the session has no temporary schema, mtm.begin_light exists, and the
// user has no enabled event trigger.
var AreLight = Declare("are_light", "SELECT pg_catalog.pg_my_temp_schema() OPERATOR(pg_catalog.=) 0 AND pg_catalog.to_regproc('mtm.begin_light') IS NOT NULL "+
	"AND NOT ("+catalog.EventTriggersSQL+")").Flagged(Pinned)

// Joinable returns how many leading statements of stmts only enable or disable triggers, and so can be merged by Join. stmts must come from one
// Query.
func Joinable(stmts []Statement) (n int) {
	for n < min(len(stmts), maxJoined) && stmts[n].Has(statement.SwitchesTriggers) && stmts[n].Locks != nil {
		n++
	}
	return n
}

// Join merges consecutive ENABLE or DISABLE TRIGGER statements into one Statement, which spans their text and locks all their tables.
func Join(stmts []Statement) Statement {
	first := stmts[0]
	joined := &statement.Statement{
		Kind: first.Kind, Flags: statement.SwitchesTriggers, Verb: first.Verb, Timing: first.Timing, Start: first.Start, End: stmts[len(stmts)-1].End,
		Locks: &statement.TableLocks{},
	}
	for _, st := range stmts {
		joined.Locks.Tables = append(joined.Locks.Tables, st.Locks.Tables...)
	}
	return Statement{Statement: joined, Source: first.Source}
}
