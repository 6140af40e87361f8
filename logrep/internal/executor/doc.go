// Package executor turns a payload into SQL and runs it in one PostgreSQL session, for packages apply and recovery. It replays DDL,
// checks foreign keys again, runs users' code with their own rights, and detects frozen backends. Queues and workers are the callers'.
//
// A Session is for one goroutine at a time.
//
// Invariant: each row that a payload updates or deletes is found exactly once, or the transaction fails.
package executor
