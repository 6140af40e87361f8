package plan

import (
	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/statement"
)

// Fixture loaders switch the triggers of all tables in one Query. Such statements are announced and locked as one, if they are light
// (package schema, light.sql): the other nodes then need no word on each.

// maxJoined bounds them, so that all their tables are locked in advance.
const maxJoined = 500

// AreLight answers "t" if statements that switch triggers are.
var AreLight = Declare("are_light", "SELECT pg_catalog.pg_my_temp_schema() OPERATOR(pg_catalog.=) 0 AND pg_catalog.to_regproc('mtm.begin_light') IS NOT NULL "+
	"AND NOT ("+catalog.EventTriggersSQL+")").Flagged(Pinned)

// Joinable is how many statements at the beginning of stmts, which are of one Query, Join may take.
func Joinable(stmts []Statement) (n int) {
	for n < min(len(stmts), maxJoined) && stmts[n].Has(statement.SwitchesTriggers) && stmts[n].Locks != nil {
		n++
	}
	return n
}

// Join is one statement that stands for them.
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
