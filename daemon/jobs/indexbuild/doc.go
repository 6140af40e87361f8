// Package indexbuild does the long parts of CREATE INDEX CONCURRENTLY and DROP INDEX CONCURRENTLY: each node builds or drops a hidden
// index by itself, outside replication (sql/schema, index.sql).
//
// The origin asks all members (cluster.go), and each works in its own PostgreSQL (local.go). A node keeps a hidden index only while the
// call that asked for it is open; all others are dropped (sweep.go). Nothing is stored, so a restart leaves only indexes to drop.
//
// Safety does not rest on this package. One replicated transaction makes the index valid, and a node that lacks it then builds it
// from the statement's text.
package indexbuild
