// Package nodestate holds the state that capture, apply and recovery share on one node: table definitions, cached until the next DDL commits, and the
// rows that transactions in flight change. It does no I/O, and is safe for concurrent use.
package nodestate
