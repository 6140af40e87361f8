// Package reserve carries reservations between nodes: table locks that the other members hold for a transaction that is still open.
//
// origin.go is the side of the client's node, and peer.go the side of each other member. A reservation ends with its call, the link or the
// generation. A node that cannot hold one is passed over, because its applier takes the locks in any case.
package reserve
