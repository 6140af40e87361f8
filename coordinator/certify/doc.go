// Package certify decides which SERIALIZABLE transactions of different nodes may both commit. It is pure, and each node has one History.
//
// PostgreSQL orders the serializable transactions of one node. It cannot see a dependency that leaves the node, so none may exist between
// concurrent transactions: if one reads a table that the other writes, the later one must have the earlier one in its snapshot.
// Both directions count, because a cycle may have a single read-write dependency between nodes and the others inside one.
//
// Every committed transaction was prepared on every member, so two conflicting ones meet on each of their origins:
//
//   - If the remote transaction is there first, Register refuses the local one.
//   - If the local transaction is there first, Arrive refuses the remote one, or names the local one to be aborted before this node votes. That
//     abort is too late only if the other origin has voted for the local transaction, and that origin has then aborted its own in time.
//
// Nodes may finish unrelated transactions in different orders, and local dependencies could close a cycle over that (a long fork). So a
// remote transaction counts as visible only when the local ones that were committing beside it are too. Then each path that enters a node
// from transaction R leaves it from one that was decided after R, and no cycle passes through two nodes.
//
// Transactions that write nothing are not replicated. Package coordinator/reports checks them.
//
// # Terms
//
//   - A local transaction is a SERIALIZABLE transaction of this node, and a remote one is a SERIALIZABLE transaction of another node.
//   - A victim is a local transaction that must abort, because it has lost a conflict against a remote one.
//   - An announcement is the transaction that replicates a user's PREPARE TRANSACTION. Its GID names the user's transaction here.
//   - A user's prepared transaction is pending for a snapshot that shows it as unfinished.
package certify
