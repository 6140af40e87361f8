// Package executor turns a payload into SQL and runs it in one PostgreSQL session, for packages apply and recovery. It replays DDL,
// checks foreign keys again, runs users' code with their own rights, and detects frozen backends. Queues and workers are the callers'.
//
// Row changes are held back for a moment and sent as sets where that gives the same rows (see Gather): COPY for inserts, a join
// against arrays for updates and deletes. At most 4 MiB are held. If a set fails for another reason than a missing row, the
// transaction is repeated with single statements for that table. A transaction that a user's logical slot may decode writes
// every change, in the payload's order.
//
// A Session is for one goroutine at a time.
//
// Invariant: each row that a payload updates or deletes is found exactly once, or the transaction fails.
package executor
