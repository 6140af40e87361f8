// Package catalog is the state that the parts of one node share: table definitions, cached until the next DDL commits, and the rows that
// transactions in flight change. It does no I/O, and is safe for concurrent use.
package catalog
