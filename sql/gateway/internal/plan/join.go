package plan

import (
	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/statement"
)

// Tools that load test fixtures enable or disable the triggers of all tables in one Query. Where possible, the gateway treats such a series as one
// DDL statement, so that it locks the tables and is replicated once, and not once for each table. Schema mtm calls this "light" DDL, because it runs
// no user code and its text alone is enough to replicate it (package schema, light.sql).

// maxJoined is the most ENABLE or DISABLE TRIGGER statements that are replicated as one statement. The limit ensures that all the tables of that
// statement can be locked in advance.
const maxJoined = 500

// AreLight returns "t" if consecutive ENABLE and DISABLE TRIGGER statements may be replicated together instead of one by one. Their text must be all
// that other nodes need, so there must be no temporary schema and no enabled user event trigger.
var AreLight = Declare("are_light", "SELECT pg_catalog.pg_my_temp_schema() OPERATOR(pg_catalog.=) 0 "+
	"AND NOT ("+catalog.EventTriggersSQL+")").Flagged(Pinned)

// Joinable returns how many leading statements of one Query only enable or disable triggers, and so can be locked and replicated as one statement.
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
