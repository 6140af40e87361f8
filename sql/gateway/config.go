package gateway

import (
	"context"
	"crypto/tls"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm"
)

// Config says how a Server listens, and what it stands in front of. Listen, Backend and Commits are required.
type Config struct {
	Listen   []string    // TCP addresses, "host:port"
	Backend  string      // PostgreSQL: "host:port", or the path of its Unix socket ("/run/postgresql/.s.PGSQL.5432")
	Database string      // the database that is replicated; sessions of others pass through. Empty: all are
	Commits  Commits     // the rest of mtm
	TLS      *tls.Config // for clients; nil: TLS is declined. Server sets its ALPN
	// LeaderListen has further TCP addresses. A client that connects to one of them gets mtm.route = leader, unless its startup packet
	// sets mtm.route.
	LeaderListen []string
	// BackendTLS is for the connection to PostgreSQL; nil: plain. PostgreSQL must then speak TLS. Its certificates are never shown.
	BackendTLS *tls.Config
	// Connect opens a superuser's connection to Database, by which the gateway reads pg_hba.conf, settings and the catalog. nil: it reads
	// none of them, and on a Unix socket, where it cannot tell trust from peer then, lets nobody in without a password.
	Connect func(context.Context) (*pgx.Conn, error)
	// Node is named in the notice that follows ALTER SYSTEM. 0: there is none.
	Node mtm.NodeID
	// TrustRemote lets in clients of other machines of whom pg_hba.conf asks nothing.
	TrustRemote bool
	// RetryAutocommit is how often a statement outside a block is tried again after 40001. 0: never.
	RetryAutocommit int
	// SlowStatement is how long a statement may run with the right to prepare in its hands; past that it is started
	// again without, so that it stands in nobody's way. 0: 20 ms.
	SlowStatement time.Duration
	// StartupTimeout bounds what comes before the first statement, as authentication_timeout does. 0: 60 s.
	StartupTimeout time.Duration
	// Asked is told when a session has put a question to the daemon (package schema, Desk); it must not block. nil: nobody is.
	Asked func()
	// Everywhere has the other nodes run what this one has run, and waits for them; it says what failed. nil: nobody does.
	Everywhere func(ctx context.Context, o Reindex) []*mtm.Error
	// Analyze has the other nodes repeat ANALYZE, waits for them, and returns a warning for each that failed. nil: statistics stay local.
	Analyze func(context.Context, Analyze) []*mtm.Error
	// ReindexFailed is told when REINDEX CONCURRENTLY failed here, or was cancelled; it must not block. nil: nobody is.
	ReindexFailed func()
	// StorageError is told when a statement fails in PostgreSQL's storage layer; it must not block. nil: nobody is.
	StorageError func(error)
	// Ending is called before a session's PostgreSQL process is ended because the node stops, and may wait a little, so that not all end
	// at once; nil: nothing is.
	Ending func()
	// Cancel has PostgreSQL cancel what process pid runs, before it returns. If it fails, a cancel request does that, which costs a new
	// PostgreSQL process. nil: always.
	Cancel func(pid int32) error
	// Token gives a token (mtm.TokenPrefix) by which capture knows one message as the gateway's; nil: none is believed.
	Token func() string
	// Channels learns what clients LISTEN to; nil: nobody does.
	Channels Channels
	// Locks grants locks that hold on all nodes; nil: all locks are local.
	Locks Locks
	// Reserve begins a Reservation for the transaction of process pid; nil, or without Locks: tables are locked on this node only.
	Reserve func(pid int32) Reservation
	// OldestUser returns the age of the oldest transaction that has a lock on one of the tables on any node, autovacuum apart; 0 if none is known.
	// nil: DETACH PARTITION CONCURRENTLY only makes brief attempts to lock its tables.
	OldestUser func(ctx context.Context, tables []mtm.TableName) time.Duration
	// Rows lets statements with a locking clause wait for other nodes while ClusterLocks says so; nil: they conflict at commit.
	Rows Rows
	// SoleLocker spares them that while no other node has any. It is required with Rows.
	SoleLocker SoleLocker
	// ClusterLocks reports, cheaply, whether advisory locks, row locks and SERIALIZABLE hold across nodes; nil: they do not.
	ClusterLocks func() bool
	// Certifier checks SERIALIZABLE transactions while ClusterLocks says so; nil: that level holds within this node.
	Certifier Certifier
	// Router finds the node for sessions with mtm.route = leader; nil: all sessions are served here.
	Router Router
	// Defaults gives the cluster's values for settings that a new session lacks; nil: it has none.
	Defaults func() ClusterDefaults
	// Writer is asked, cheaply, by each transaction that has its permit; nil: other nodes do not follow this one's sequences.
	Writer func() Writer
	// Indexes makes CREATE INDEX and DROP INDEX concurrent on all nodes; nil: they run without CONCURRENTLY.
	Indexes Indexes
	// AwaitWinner returns nil when long work that a statement lost against has ended, and an error if it cannot tell; nil: nobody waits.
	AwaitWinner func(context.Context, mtm.Winner) error
	// Numbers draws numbers for sequences of mode block; nil: there are none.
	Numbers Numbers
	// Catalog gives something else whenever functions may have been made or altered on this node since; the same is cheap. nil: that is never
	// looked at.
	Catalog func() any
	// CatalogLog tells which objects have changed. nil: all are read again after each change, and commits ask pg_locks what they have used.
	CatalogLog CatalogLog
	CacheBytes int // for what is known of statement texts. 0: 8 MiB
	Log        *slog.Logger
}

// DefaultRetryAutocommit is the usual value of Config.RetryAutocommit.
const DefaultRetryAutocommit = 5

// Numbers is who draws numbers for the sequences of mode block, which nextval() has used up here.
type Numbers interface {
	// Short reports whether message, of an error of nextval() or setval(), is about such a sequence; numbers are then being drawn.
	// encoding is the message's, as client_encoding names it.
	Short(ctx context.Context, message, encoding string) bool
	// Refill returns when numbers were drawn, or could not be for a while.
	Refill(ctx context.Context)
}

// Commits is what the gateway needs of the rest of mtm.
type Commits interface {
	// Admit is asked before each statement that reads or writes data, and again before each write of an answer that it
	// led to, though not to a commit. nil: go on. An *mtm.Error refuses. It may block while a lease has lapsed; it must be cheap.
	Admit(ctx context.Context, write bool) error
	// Refused says why this node serves nobody, without waiting; nil: it does, or may in a moment.
	Refused() *mtm.Error
	// Permit asks for the right to send PREPARE TRANSACTION, and blocks while a switch is pending or too many are in
	// flight. age is in microseconds since 1970, of the first attempt; 0: now.
	Permit(ctx context.Context, age uint64) (mtm.GID, error)
	// Announce: the session is about to prepare a transaction of its client's under gid.UserName(), and then gid itself, which
	// announces that one. It comes between Permit and Prepared.
	Announce(gid mtm.GID)
	// Prepared tells how PREPARE TRANSACTION was answered, once for each Permit. err nil: prepared. unknown: the
	// connection broke before an answer came.
	Prepared(gid mtm.GID, err *mtm.Error, unknown bool)
	// Held is Prepared for a transaction that PostgreSQL cannot prepare, and that the session holds open instead; xid is its
	// transaction id. obey takes orders, at any time and from any goroutine, until Gone, or Obeyed of one that ends it.
	Held(gid mtm.GID, xid uint64, obey func(Order))
	// Obeyed: PostgreSQL has done what was ordered.
	Obeyed(gid mtm.GID, done Order)
	// Gone: the session holds it no more. rolledBack: PostgreSQL said so, or was never sent its COMMIT; else nobody knows whether it was committed.
	// Only then may PostgreSQL be asked about xid: one that was not on its disk at a crash is given to another transaction.
	Gone(gid mtm.GID, xid uint64, rolledBack bool)
	// Wait blocks until the fate of gid is known; nil: committed where it must be. The end of ctx only ends the
	// waiting. It is called after Prepared(gid, nil, false).
	Wait(ctx context.Context, gid mtm.GID) *mtm.Error
	// Cancel: the client gave up or went away. The transaction is aborted if that is still possible; Wait returns the
	// outcome all the same.
	Cancel(gid mtm.GID)
	// Yield is never called: a retry waits for its node's turn instead.
	Yield(ctx context.Context, gid mtm.GID, quiet, limit time.Duration) bool
}

// Orders may be implemented by a Commits that can end users' prepared transactions while it permits nothing else.
type Orders interface {
	// PermitOrder is Permit for a transaction that does nothing but give that order.
	PermitOrder(ctx context.Context, age uint64, o mtm.Order) (mtm.GID, error)
}

// Warmer may be implemented by a Commits that opens its sessions on demand.
type Warmer interface {
	// Warm opens them, or gives up after a while. It precedes DDL, which may lock the database against logins.
	Warm(ctx context.Context)
}

// The keys of the log.
const (
	keyClient = "client"
	keyError  = "err"
)

func (c *Config) defaults() {
	if c.Token == nil {
		c.Token = func() string { return mtm.TokenPrefix }
	}
	if c.SlowStatement == 0 {
		c.SlowStatement = 20 * time.Millisecond
	}
	if c.StartupTimeout == 0 {
		c.StartupTimeout = time.Minute
	}
	if c.CacheBytes == 0 {
		c.CacheBytes = 8 << 20
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
}
