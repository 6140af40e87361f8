// Package executor turns a payload into SQL and runs it in one PostgreSQL session, for packages apply and recovery. It replays DDL, checks foreign
// keys again, runs users' code with their own rights, and detects frozen backends. The callers own the queues and workers.
//
// Row changes are buffered briefly, and sent as sets (one statement for many rows) where the result is the same (see Gather): COPY for
// inserts, and a join against arrays for updates and deletes. At most 4 MiB are buffered. If a set fails for another reason than a
// missing row, the transaction is retried with one statement per row for that table. A transaction that a user's logical slot may
// decode writes every change, in the payload's order.
//
// A Session must be used by one goroutine at a time.
//
// Invariant: each row that a payload updates or deletes is found exactly once, or the transaction fails.
package executor
