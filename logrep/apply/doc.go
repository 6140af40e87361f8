// Package apply runs the transactions of other nodes in this node's PostgreSQL. Create its parts through [mtm/logrep].
//
//   - Applier runs payloads in a pool of workers, and prepares each under its GID. Its lock monitor finds what blocks a worker.
//   - Applier.Ahead begins a large payload before it is complete; the Apply of that payload adopts the work (ahead.go).
//   - Finisher runs COMMIT PREPARED and ROLLBACK PREPARED until PostgreSQL has them. A burst is spread evenly over its connections,
//     one write on each, so that they share WAL flushes.
//
// Invariants: Applied comes exactly once for each Apply. It reports success only if PostgreSQL holds the prepared transaction durably,
// and failure only if it certainly does not, and never will for that Apply.
package apply
