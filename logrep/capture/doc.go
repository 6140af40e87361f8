// Package capture reads the logical replication slot, and delivers each transaction that was prepared under a GID of this node as a
// self-contained mtm.Payload. It also maintains the slot and the publication, and resolves lock waits that stall decoding. It reads in batches
// unless a commit waits (batch.go), and reports to large applies when the walsender is behind (backlog.go). It reads row locks and catalog
// writes, which decoding leaves out, from the write-ahead log (undecoded.go). Create a Capture through [mtm/logrep].
//
// Invariant: while a delivered transaction is not acknowledged, the slot is never confirmed beyond the position that was passed to Ack.
package capture
