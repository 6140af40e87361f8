// Package largeobj adds a transaction's changes of large objects to its payload. Large objects are rows of catalogs, which logical decoding
// leaves out.
//
// The write-ahead log shows where the transaction has written and deleted rows (package audit), but not what they hold. Only the transaction's
// own session sees the new rows, and only other sessions see the old ones. So before the commit a [Sender] reads the keys of the old rows, and
// builds the arguments with which the gateway calls mtm.send_large_objects. That function adds the new rows, and emits everything as logical
// messages. Capture turns the messages into frames, and a [Tally] checks them against the WAL.
//
// Memory use depends on the number of objects, and not on their size.
package largeobj
