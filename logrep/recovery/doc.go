// Package recovery brings a node's PostgreSQL up to date. Create its parts through [mtm/logrep].
//
//   - Inherit cleans up after the daemon's previous process, and reads the startup state.
//   - Recoverer commits what a donor sent, in the donor's order, many transactions in one local transaction.
//
// Invariant: the position is committed with the rows, in mtm.recovered, so each transaction is applied exactly once.
package recovery
