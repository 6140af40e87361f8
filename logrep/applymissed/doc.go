// Package recovery brings a node's PostgreSQL up to date.
//
//   - Inherit cleans up after the daemon's previous process, and reads the startup state.
//   - Recoverer commits the missed transactions that a donor node sent, in the donor's order, with many of them in one local transaction.
//
// Invariant: the position of recovery is committed together with the rows, in mtm.recovered, so each transaction is applied exactly once.
package recovery
