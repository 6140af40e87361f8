// Package seqalloc allocates ranges for the sequences of mode block, ahead of the sessions that use them. Each allocation is a transaction
// of the whole cluster, so no two nodes get the same range. It also asks other nodes for the first values of ascending sequences.
// And it tells the other nodes the positions of unstepped sequences, for transactions that have not committed.
package seqalloc
