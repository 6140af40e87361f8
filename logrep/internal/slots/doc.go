// Package slots creates, finds and drops a node's logical replication slot, which alternates between two names.
package slots
