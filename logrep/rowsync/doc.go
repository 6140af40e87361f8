// Package rowsync makes the rows of one table on this node equal to those on another node, the source, while clients write on all nodes.
//
// A repair briefly locks the local table against writes. No transaction commits unless every member has prepared it, so no write to
// the table can commit meanwhile, and both nodes take snapshots that contain the same commits (Source.Align). Any difference between
// those snapshots is therefore real.
//
// The differences are repaired in batches, each a local transaction under the same lock. A client's later commit is never undone:
//
//   - A commit changes a row on the source only if it finds that row here too. A local row that has a new version since the snapshot is left to the
//     next round, and so is the source's row with the same key.
//   - A commit cannot change a row that is missing here, or insert a key that only one of the nodes has.
//   - A commit cannot truncate or alter the table, because the snapshot's session keeps its lock.
//
// If rounds make no progress, because rows keep changing or need each other's unique values, one transaction compares and repairs the
// rest without releasing the lock.
//
// Memory use is bounded by one batch. An interrupted repair keeps its committed batches, and can be repeated.
package rowsync
