package gateway

import (
	"context"

	"mtm"
	"mtm/sql/gateway/hba"
	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/gateway/internal/feature/advisory"
	"mtm/sql/gateway/internal/feature/analyze"
	"mtm/sql/gateway/internal/feature/bootstrap"
	"mtm/sql/gateway/internal/feature/drawn"
	"mtm/sql/gateway/internal/feature/index"
	"mtm/sql/gateway/internal/feature/listen"
	"mtm/sql/gateway/internal/feature/rowlock"
	"mtm/sql/gateway/internal/feature/serial"
	"mtm/sql/gateway/internal/feature/tablelock"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/session"
)

// The types that the parts of the gateway share with the rest of mtm. Their fields and methods are documented in those parts.
type (
	// Access says who may connect, and how.
	Access = hba.Access
	// Order is what a session does with a transaction that it holds open.
	Order session.Order

	// Locks is the cluster's lock manager.
	Locks advisory.Locks
	// Reservation is the table locks that the other members hold for one transaction.
	Reservation tablelock.Reservation
	// Rows finds the rows that a statement has locked, and holds them in the cluster.
	Rows rowlock.Rows
	// SoleLocker knows whether only this node runs statements with a locking clause. See Server.ClaimRows.
	SoleLocker rowlock.SoleLocker
	// Precedence is a locking statement of another node that goes first at a table.
	Precedence = rowlock.Precedence
	// Writer is what the node knows of the cluster's choice of writers.
	Writer = drawn.Writer
	// ClusterDefaults are the cluster's values for settings of sessions.
	ClusterDefaults = login.ClusterDefaults
	// Certifier checks SERIALIZABLE transactions against those of other nodes.
	Certifier serial.Certifier
	// Channels has the other nodes tell what this node's clients LISTEN to.
	Channels listen.Channels
	// HiddenIndex is an index while it is built or dropped.
	HiddenIndex index.HiddenIndex
	// Reindex is a REINDEX CONCURRENTLY, which each node runs by itself.
	Reindex index.Reindex
	// Analyze is the ANALYZE statements of one transaction.
	Analyze analyze.Analyze
	// Founder creates a cluster for mtm.init_cluster().
	Founder bootstrap.Founder
)

// The orders.
const (
	OrderConfirm = Order(session.OrderConfirm) // give a sign of life
	OrderCommit  = Order(session.OrderCommit)
	OrderAbort   = Order(session.OrderAbort)
)

// OperatorSlots is how many operators get in beyond Access.MaxClients.
const OperatorSlots = login.OperatorSlots

// CatalogLog tells which objects committed transactions have changed.
type CatalogLog catalog.Log

// Audit checks the catalog writes of an open transaction that is about to commit on this node alone. sends: it must go to all nodes
// instead. An error refuses it.
type Audit func(ctx context.Context, xid uint32) (sends bool, err error)

// LargeObjects finds out what transactions have done to large objects.
type LargeObjects interface {
	// LargeObjects is asked about an open transaction that has made its last change. next gives the argument of each call of
	// mtm.send_large_objects, and then the empty string. It is nil if there is nothing to send. An error refuses the transaction.
	LargeObjects(ctx context.Context, xid uint32) (next func(context.Context) (string, error), err error)
	// MissedLargeObjects reports whether it should have been asked about a transaction, and was not. It must not block.
	MissedLargeObjects() bool
}

// RejectsDefinition reports whether an index build that failed with this SQLSTATE was refused for its text or its privileges.
func RejectsDefinition(code string) bool { return index.RejectsDefinition(code) }

// Indexes builds and drops hidden indexes on all members.
type Indexes interface {
	// Build returns when every member has the index ready, and keeps it there until release is called. ctx bounds only the wait.
	// After release, or a failure, each node drops the index if it is still hidden.
	Build(ctx context.Context, x HiddenIndex) (release func(), err *mtm.Error)
	// Drop waits until no member in reach has the hidden index, or until ctx ends.
	Drop(ctx context.Context, x HiddenIndex)
}
