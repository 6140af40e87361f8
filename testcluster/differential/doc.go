// Package differential compares a cluster with one plain PostgreSQL on generated SQL. It holds tests only.
//
// A run is a series of episodes. An episode starts from an empty database, and its seed decides its transactions, their protocol,
// their node, and when a node is away, is added or becomes the leader. Each transaction goes through three steps:
//
//  1. The generator drafts it on the plain server, in a block that it rolls back. It fills templates with the objects that the
//     catalog shows at that point, and discards most statements that fail. Then it varies their spelling.
//  2. The cluster and the plain server run it in lockstep. Their answers must agree, unless the cluster's is a documented refusal.
//  3. The definitions and rows of every node, and what its indexes and partitions find, are compared with those of the plain server.
//
// Generated SQL must not depend on the physical order of rows, nor branch on a value from a sequence, the clock or random().
// The first letter of a column's name keeps that true: see columnClass.
//
// That is one client at a time. A second test runs pairs of sessions that lock the same rows. See docs/contributing/testing.md.
package differential
