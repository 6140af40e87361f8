// Package wal reads PostgreSQL's write-ahead log for what logical decoding leaves out: row locks, ACCESS EXCLUSIVE locks and writes to
// catalogs. It interprets the headers of records, never the content of rows.
//
// A [Reader] fetches the log with pg_read_binary_file, so it needs no walsender and no access to the data directory. It starts at the
// restart_lsn of a logical slot. That position precedes the first record of every transaction that the slot has yet to deliver, and
// PostgreSQL keeps the log from there on.
//
// The reader fails closed: an unknown format, a wrong page address or a wrong checksum is an error, never a skipped record.
// The layouts are those of each supported PostgreSQL on a 64-bit machine (access/xlogrecord.h, heapam_xlog.h, xact.h, multixact.h).
package wal
