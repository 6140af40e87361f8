// Package rowsync makes the rows of one table on this node equal to those on another node, the source, while clients write on all nodes.
//
// It locks the table here against writes for a moment. No transaction commits unless every member has prepared it, so none that writes
// the table can commit meanwhile, and both nodes take snapshots that hold the same commits (Source.Align). Whatever differs between
// those snapshots is a true difference.
//
// The differences are mended in batches, each a local transaction under the same lock. A later commit of a client is never undone:
//
//   - It changes a row on the source only if it finds that row here too. A row here that has a new version since the snapshot is left
//     to the next round, and so is the source's row with the same key.
//   - It cannot change a row that is missing here, nor insert a key that only one of the nodes has.
//   - It cannot truncate or alter the table, because the snapshot's session keeps its lock.
//
// If rounds make no progress, because rows keep changing or need each other's unique values, one transaction compares and mends
// the rest without releasing the lock.
//
// Memory is bounded by one batch. An interrupted repair leaves whole batches, and can be repeated.
package rowsync
