// Package capture reads the logical replication slot, and delivers each transaction that was prepared under a GID of this node as a
// self-contained mtm.Payload. It also maintains the slot and the publication, and resolves lock waits that stall decoding.
// It reads in batches unless a commit waits (batch.go), and tells large applies when the walsender is behind (backlog.go).
// What decoding leaves out, it takes from the write-ahead log (undecoded.go).
// Create a Capture through [mtm/logrep].
//
// Invariant: while a delivered transaction is not acknowledged, the slot is never confirmed beyond what Ack was told.
package capture
