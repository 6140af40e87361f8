// Package drain takes a node out of service for planned work, without interrupting a transaction on any node.
//
// A drain checks that the other nodes can go on (quorum.go), has the gateway end each session between two transactions, hands over the
// leader, and leaves the generation in a lull of all commits (drain.go). It ends with the process, or when it is undone.
package drain
