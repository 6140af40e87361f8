// Package slots creates, finds and drops a node's logical replication slot. A slot that is broken or far behind is replaced by a new one, and both
// may exist for a moment, so the slot alternates between two names.
package slots
