// Package applymissed commits into PostgreSQL the transactions that a node missed while it was away. It decides nothing: the catch-up
// protocol, which chooses the donor, runs the stream and takes the node online, is in coordinator/recover.go.
//
//   - Inherit cleans up after the daemon's previous process, and reads the startup state.
//   - Recoverer commits the missed transactions that a donor node sent, in the donor's order, with many of them in one local transaction.
//
// Invariant: the position of recovery is committed together with the rows, in mtm.recovered, so each transaction is applied exactly once.
package applymissed
