// Package engine drives the state machine of package coordinator: it turns what the drivers report into events, and carries out the
// resulting actions in order, the journal first.
//
// Engine (engine.go) is what the rest of the daemon calls. Restore rebuilds the state machine at startup, and Attach (member.go) connects it to
// its drivers. One goroutine of the event loop (loop.go) owns the state machine; all others post to the mailbox, which never blocks. The gate
// (gate.go) gives sessions their commit permits and outcomes, and the lease (lease.go) says whether they may read.
//
// The package also detects prepared transactions that were ended on a direct connection (byhand.go).
package engine
