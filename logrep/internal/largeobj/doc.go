// Package largeobj brings a transaction's changes of large objects into its payload. They are rows of catalogs, which logical decoding leaves out.
//
// The write-ahead log tells where the transaction has written and deleted rows (package audit), but not what they hold. Only its own
// session sees the new ones, and only other sessions see the old ones. So before the commit a [Sender] reads the keys of the old rows,
// and gives the gateway parts for mtm.send_large_objects, which adds the new rows and emits it all as logical messages.
// Capture makes frames of those, and a [Tally] checks them against the log.
//
// Memory depends on the number of objects, and not on their size.
package largeobj
