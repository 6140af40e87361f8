// Package apply runs the transactions of other nodes in this node's PostgreSQL. The SQL that writes their rows is in logrep/internal/executor.
//
//   - Applier runs payloads in a pool of workers, and prepares each under its GID. Its lock monitor finds the sessions that block a worker.
//   - Applier.Ahead begins to apply a large payload before it is complete. The Apply call for that payload adopts the work (ahead.go).
//   - Finisher retries COMMIT PREPARED and ROLLBACK PREPARED until they succeed. It spreads a burst evenly over its connections, with one write on
//     each, so that the statements share WAL flushes.
//
// Invariants: ApplySink.Applied is called exactly once for each Apply. It reports success only if PostgreSQL holds the prepared transaction durably,
// and failure only if that Apply has certainly not prepared the transaction and never will.
package apply
