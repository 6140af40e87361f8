package gateway

import (
	"context"

	"mtm"
	"mtm/sql/gateway/hba"
	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/gateway/internal/feature"
	"mtm/sql/gateway/internal/feature/advisory"
	"mtm/sql/gateway/internal/feature/drawn"
	"mtm/sql/gateway/internal/feature/index"
	"mtm/sql/gateway/internal/feature/rowlock"
	"mtm/sql/gateway/internal/feature/serial"
	"mtm/sql/gateway/internal/feature/tablelock"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/session"
)

// These types are shared between the gateway's internal packages and the rest of mtm. Those packages document the fields and methods.
type (
	// Access holds the gateway's rules for client connections: pg_hba.conf-style rules, TLS certificates and connection limits.
	Access = hba.Access
	// Order is an instruction to a session about its held-open transaction, which is one that PostgreSQL cannot prepare.
	Order session.Order

	// Locks is the cluster's lock manager, which grants sessions the advisory locks and table locks that hold on all nodes.
	Locks advisory.Locks
	// Reservation is the set of table locks that the other members hold on behalf of one transaction of this node.
	Reservation tablelock.Reservation
	// Rows finds the rows that a statement has locked in PostgreSQL, and takes cluster-wide locks on them.
	Rows rowlock.Rows
	// SoleLocker knows whether only this node runs statements such as SELECT FOR UPDATE, which then put off taking cluster-wide row locks. See
	// Server.ClaimRows.
	SoleLocker rowlock.SoleLocker
	// Precedence describes another node's locking statement that has priority on a table, because it kept losing its rows to other sessions.
	Precedence = rowlock.Precedence
	// Writer says whether this node is the leader, which runs all sessions that have mtm.route = leader, and how high their transaction IDs may go.
	// The limit lets the other nodes advance their own IDs past it, so that IDs do not go back when the leader changes.
	Writer = drawn.Writer
	// ClusterDefaults are the cluster-wide default values of session settings.
	ClusterDefaults = login.ClusterDefaults
	// Certifier checks SERIALIZABLE transactions against those of other nodes.
	Certifier serial.Certifier
	// Channels subscribes this node to the other nodes' notifications on the channels that its clients LISTEN to.
	Channels feature.Channels
	// HiddenIndex describes an index that the nodes are building or dropping concurrently. Meanwhile it has an internal name and is marked invalid,
	// so that no query uses it.
	HiddenIndex index.HiddenIndex
	// Reindex is a REINDEX CONCURRENTLY, which each node runs by itself.
	Reindex index.Reindex
	// Analyze holds the ANALYZE statements of one transaction, for the other nodes to repeat.
	Analyze feature.Analyze
	// Founder creates a cluster for mtm.init_cluster().
	Founder feature.Founder
)

// These are the orders for a session that keeps a transaction open during its commit, because PostgreSQL cannot prepare the transaction.
const (
	// OrderConfirm is the commit protocol's request that the session query PostgreSQL, to prove that its unprepared transaction is still open with
	// all its locks, and so can still commit.
	OrderConfirm = Order(session.OrderConfirm)
	OrderCommit  = Order(session.OrderCommit)
	OrderAbort   = Order(session.OrderAbort)
)

// OperatorSlots is how many operators may still connect when Access.MaxClients is reached.
const OperatorSlots = login.OperatorSlots

// CatalogLog reports which catalog objects committed transactions have changed.
type CatalogLog catalog.Log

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

// RejectsDefinition reports whether an index build that failed with this SQLSTATE was refused for its text or its privileges.
func RejectsDefinition(code string) bool { return index.RejectsDefinition(code) }

// Indexes builds and drops indexes on all members for CREATE INDEX and DROP INDEX CONCURRENTLY. Such an index is hidden from users meanwhile.
type Indexes interface {
	// Build makes every member build the index under an internal name, and marked invalid so that no query uses it. It returns when all have done so;
	// ctx bounds only that wait. After release is called, or a failure, each node drops the index unless it has been given the user's name.
	Build(ctx context.Context, x HiddenIndex) (release func(), err *mtm.Error)
	// Drop waits until every reachable member has dropped the index x, or until ctx ends. The index has an internal name and is unused by queries: it
	// is left from a failed build, or from a DROP INDEX CONCURRENTLY.
	Drop(ctx context.Context, x HiddenIndex)
}
