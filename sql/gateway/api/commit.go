package api

import "context"

// Order is the commit coordinator's instruction to commit, roll back or verify a transaction that stays open in its session because PostgreSQL cannot
// prepare it.
type Order uint8

// The instructions for a transaction that stays open during its commit, because PostgreSQL cannot prepare it.
const (
	OrderConfirm Order = iota // confirm that the transaction is still open and has not failed
	OrderCommit
	OrderAbort
)

// Audit checks the catalog writes of an open transaction that is about to commit on this node alone. sends is true if the transaction must
// commit on all nodes instead. An error refuses the commit.
type Audit func(ctx context.Context, xid uint32) (sends bool, err error)

// LargeObjects finds a transaction's changes to large objects, which logical decoding omits, so that they can be replicated too.
type LargeObjects interface {
	// LargeObjects collects the large-object changes of an open transaction that has made its last change; an error fails its commit. Logical
	// decoding omits such changes, so the session emits them as logical messages for the other nodes, by calls of mtm.send_large_objects. next
	// returns the JSON argument of each call, which selects a batch of changes, and then the empty string. next is nil if there is nothing to send.
	LargeObjects(ctx context.Context, xid uint32) (next func(context.Context) (string, error), err error)
	// MissedLargeObjects reports whether a transaction has been refused because it changed a large object unexpectedly, so that the change was not
	// collected for the other nodes. The gateway then checks every transaction for such changes. MissedLargeObjects must not block.
	MissedLargeObjects() bool
}
