// Package large looks after transactions that travel in spill files.
//
// Ahead lets the other members apply a large transaction while it still runs on its origin. It joins three drivers. Capture tells how the
// transaction's spill file grows, dmq copies the new bytes into a spill file of each member, and there an apply worker makes an early start
// on them. Ahead decides who takes part, and counts the outcomes. The state machine knows nothing of it: nothing is prepared, journaled or
// voted for before the ordinary Prepare has arrived. logrep/DESIGN.md says why adopting an early start is safe.
//
// Guard keeps a node out of the cluster while it cannot store the large transactions of other nodes. Otherwise it would rejoin at once, and
// make each retry of such a transaction fail too. The node returns when it can store a small file, not when it has room for the transaction
// that failed: if most disks are full, only a cluster that commits can empty them. Recovery brings that transaction, and the node is no
// member until it fits.
package large
