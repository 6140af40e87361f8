// Package capture reads the logical replication slot, and delivers the changes of each transaction that this node has prepared as a self-contained
// mtm.Payload, for the other nodes. It also maintains the slot and the publication, and resolves lock waits that stall decoding. It saves CPU time by
// reading in batches (batch.go), and pauses large remote transactions while decoding lags (backlog.go). It reads row locks and catalog writes, which
// decoding leaves out, from the write-ahead log (undecoded.go). Create a Capture through [mtm/logrep].
//
// Invariant: until the receiver has acknowledged a delivered transaction, the slot is never confirmed beyond the position last passed to Ack.
package capture
