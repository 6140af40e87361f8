// Package pgmonitor notices when the local PostgreSQL is unavailable, misconfigured, or an older copy, and when the journal is one.
//
// The journal keeps PostgreSQL's WAL high-water mark (past.go), and PostgreSQL the journal's position (older.go). A node with an older copy
// of either never serves. During an outage the node leaves the cluster (pgwatch.go), so that the others do not wait for its votes.
package pgmonitor
