// Package plan decides what the gateway does with a client's statement. It is pure: from a Statement, the session's State and what is known
// of the catalog, to steps. Package session carries them out.
//
//   - State.Read turns a text into Statements (read.go).
//   - Planner.Plan says what happens to one statement: its Action, and what runs before and after it (plan.go).
//   - State.Way says how the statements of one request go to PostgreSQL together, and whether they may be repeated (way.go).
//   - State.Mode and Planner.Closing say how a transaction commits (commit.go).
//
// Nothing here knows the wire protocols, beyond the Form of a request. A Feature adds steps to plans, and sees no more of a session than
// its State and a Conn.
//
// # The guard
//
// Sessions run with default_transaction_read_only = on, so nothing commits outside of a block that the gateway knows of. A statement that
// writes is given such a block. A read runs as it is, and again in a block if PostgreSQL answers 25006.
package plan
