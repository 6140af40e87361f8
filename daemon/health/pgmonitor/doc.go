// Package pgmonitor notices when the local PostgreSQL is unavailable, misconfigured, or an older copy, and when the journal is one.
//
// PostgreSQL keeps stamps, which say how far the journal was. They show that it has what the journal counts on (content.go), and that the journal
// has not gone back (older.go). A node with an older copy of either never serves. During an outage the node leaves the cluster (pgwatch.go), so
// that the others do not wait for its votes.
package pgmonitor
