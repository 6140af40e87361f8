// Package audit decides whether a transaction's writes to catalogs leave the nodes equal. Logical decoding does not see those writes, but the
// write-ahead log has every one. A write passes only if something accounts for it:
//
//   - The write lies in a statement that the other nodes replay, or in a command about temporary objects. Schema mtm shows that by marks,
//     which are rows that it writes to mtm.said before and after the statement (sql/schema/bypass.sql).
//   - The write is on the list in local.go: the transaction's writes and locks show that it concerns this node alone, as the new file of a TRUNCATE does.
//   - The write belongs to pg_repack's swap of a relation's files with those of its copy (swap.go).
//   - The write changes a large object, whose rows are sent (large.go). The caller must check that they were.
//
// Marks depend on settings that any role can change. So each mark has a digest of them, and a change between two marks refuses the transaction.
//
// No role can write a catalog directly or turn event triggers off, and the rules in local.go rely on that. Against a superuser they
// catch mistakes, not intent.
package audit
