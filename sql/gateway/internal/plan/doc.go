// Package plan decides what the gateway does with a client's statement. It performs no I/O: it derives steps from a Statement, the session's
// State and the cached catalog. Package session carries the steps out.
//
//   - Planner.Read turns a text into Statements (read.go).
//   - Planner.Plan says what happens to one statement: its Action, and what runs before and after it (plan.go).
//   - State.Way says how the statements of one request go to PostgreSQL together, and whether they may be repeated (way.go).
//   - State.Mode and Planner.Closing say how a transaction commits (commit.go).
//
// Nothing here knows the wire protocols, beyond the Form of a request. A Feature adds steps to plans, and sees no more of a session than
// its State and a Conn.
//
// # The guard
//
// Sessions run with default_transaction_read_only = on (the guard), so no write commits outside a transaction block that the gateway knows of.
// The gateway opens such a block for a statement that writes. A read runs unchanged, and runs again in a block if PostgreSQL answers 25006
// (read_only_sql_transaction).
package plan
