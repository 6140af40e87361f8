// Package feeds keeps each user's logical replication slot on the node that it streams from.
//
// A consumer's position is one in its node's WAL. On another node PostgreSQL would start at the larger of that and the slot's own, and skip
// rows in silence. So a slot's first stream records its node in a setting of the cluster, and other nodes refuse that name until an operator
// moves it. The gateway asks before a stream begins. Direct connections are found by polling, and terminated. SQL functions carry no position,
// and are left alone.
//
// Only a node itself adds its place to the record, with Keeper.mu held.
package feeds
