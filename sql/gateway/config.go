package gateway

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"reflect"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/coordinator/turns"
	"mtm/internal/mtm"
	"mtm/internal/pg/fulldisk"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/hba"
	"mtm/sql/gateway/internal/catalog"
)

// Config says how a Server listens, and what it stands in front of. New refuses a Config that lacks a field, unless the field is tagged optional.
type Config struct {
	Listen []string // TCP addresses, "host:port"
	// LeaderListen has further TCP addresses. A client that connects to one of them gets mtm.route = leader, unless its startup packet
	// sets mtm.route.
	LeaderListen []string `gateway:"optional"`
	Backend      string   // PostgreSQL: "host:port", or the path of its Unix socket ("/run/postgresql/.s.PGSQL.5432")
	// BackendTLS is set if PostgreSQL must speak TLS. Its certificates are never shown.
	BackendTLS *tls.Config `gateway:"optional"`
	// Database names the main database, which DatabaseConfig describes.
	Database string
	DatabaseConfig
	// Databases manages the other replicated databases. Sessions of an unreplicated one pass through.
	Databases Databases
	// Excluded reports whether a database is unreplicated on purpose. If not, a session in it is warned at its first write.
	Excluded func(database string) bool
	// Founder creates the cluster when a client of the main database calls mtm.init_cluster().
	Founder api.Founder
	// Node is named in the notice that follows ALTER SYSTEM.
	Node mtm.NodeID

	// Access gives, cheaply, the rules for each new connection.
	Access func() hba.Access
	// TrustRemote lets in clients of other machines of whom pg_hba.conf asks nothing.
	TrustRemote bool `gateway:"optional"`
	// Defaults gives the cluster's values for settings that a new session lacks.
	Defaults func() api.ClusterDefaults
	// Router finds the node for sessions with mtm.route = leader.
	Router Router
	// Feeds checks that a client's logical replication slot streams only from the node where it first did, because a consumer's WAL position
	// means nothing on another node.
	Feeds Feeds

	// RetryAutocommit is how often a statement outside a block is tried again after 40001.
	RetryAutocommit int `gateway:"optional"`
	// AwaitWinner returns nil when long work that a statement lost against has ended, and an error if it cannot tell.
	AwaitWinner func(context.Context, mtm.Winner) error
	// Readers has a session wait, before it reads, until the commits that other nodes have reported to their clients are visible here.
	Readers Readers
	// Pacer creates the Pacer of a large transaction, which slows its writes so that logical decoding keeps up. The Pacer must not block while
	// hurried returns true, that is, while the transaction is being aborted, cancelled or committed.
	Pacer func(hurried func() bool) Pacer
	// ClusterLocks reports, cheaply, whether advisory locks, row locks and SERIALIZABLE hold across nodes.
	ClusterLocks func() bool
	// WatchSettings is called before ALTER SYSTEM, and its result after it, to give all nodes what changes results.
	WatchSettings func(context.Context) (api.ShareSettings, *mtm.Error)
	// Token gives a token (mtm.TokenPrefix) by which capture knows one message as the gateway's.
	Token func() string
	// Cancel has PostgreSQL cancel what process pid runs, before it returns. If it fails, a cancel request does that, which costs a new
	// PostgreSQL process.
	Cancel func(pid int32) error
	// Ending is called before a session's PostgreSQL process is ended because the node stops, and may wait a little, so that not all end
	// at once.
	Ending func()

	Previous

	// slowStatement replaces minSlowStatement in tests, whose statements must be slow, or quick, whatever the machine's load.
	slowStatement time.Duration
}

// DatabaseConfig connects the sessions of one replicated database to the rest of mtm. All its fields are required.
type DatabaseConfig struct {
	// Connect opens a superuser's connection to the database, by which the gateway reads pg_hba.conf, settings and the catalog.
	Connect func(context.Context) (*pgx.Conn, error)
	Commits Commits
	// Audit checks a transaction that is about to commit on this node alone.
	Audit        api.Audit
	LargeObjects api.LargeObjects
	// Quarantined returns the error for a client while this node's data in the database is known to be wrong, and otherwise nil. routed says that
	// the client needs the leader. It must be cheap.
	Quarantined func(routed bool) *mtm.Error
	// StorageError is told when a statement fails in PostgreSQL's storage layer; it must not block.
	StorageError func(error)
	// Asked is told when a session has put a question to the daemon (channel.Desk); it must not block.
	Asked func()
	// Channels learns what clients LISTEN to.
	Channels api.Channels

	// Catalog gives something else whenever functions may have been made or altered on this node since; the same is cheap.
	Catalog func() catalog.Version
	// CatalogLog tells which objects have changed.
	CatalogLog api.CatalogLog

	// Locks grants locks that hold on all nodes, and OtherLocks lists those of the other nodes.
	Locks      api.Locks
	OtherLocks api.OtherLocks
	// Reserve begins a Reservation for the transaction of process pid.
	Reserve func(pid int32) api.Reservation
	// OldestUser returns the age of the oldest transaction that has a lock on one of the tables on any node, autovacuum apart; 0 if none is known.
	OldestUser func(ctx context.Context, tables []mtm.TableName) time.Duration
	// Rows and RowPeers let statements wait for the rows of other nodes.
	Rows     api.Rows
	RowPeers api.RowPeers
	// Certifier checks SERIALIZABLE transactions while Config.ClusterLocks says so.
	Certifier api.Certifier

	// Indexes makes CREATE INDEX and DROP INDEX concurrent on all nodes.
	Indexes api.Indexes
	// Reindex has the other nodes run the REINDEX CONCURRENTLY that this one has run, and waits for them; it says what failed.
	Reindex func(context.Context, api.Reindex) []*mtm.Error
	// ReindexFailed is told when REINDEX CONCURRENTLY failed here, or was cancelled; it must not block.
	ReindexFailed func()
	// Analyze has the other nodes repeat ANALYZE, waits for them, and returns a warning for each that failed.
	Analyze func(context.Context, api.Analyze) []*mtm.Error

	// Writer is asked, cheaply, by each transaction that has its permit.
	Writer func() api.Writer
	// Numbers draws numbers for sequences of mode block.
	Numbers Numbers
	// Teller reports draws that do not commit, so that the other nodes do not repeat them.
	Teller Teller
	// Heads gets the first values of sequences from other nodes.
	Heads api.Heads

	Log *slog.Logger
}

// requireFields returns an error that names the missing fields of a Config or a DatabaseConfig.
func requireFields[C Config | DatabaseConfig](conf C) error {
	var missing []string
	value := reflect.ValueOf(conf)
	for _, field := range reflect.VisibleFields(value.Type()) {
		if field.IsExported() && !field.Anonymous && field.Tag.Get("gateway") != "optional" && value.FieldByIndex(field.Index).IsZero() {
			missing = append(missing, field.Name)
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf("%T lacks %s", conf, strings.Join(missing, ", "))
	}
	return nil
}

const (
	// minSlowStatement is how long a statement may at least run with the right to prepare in its hands; past that it is started again without,
	// so that it stands in nobody's way.
	minSlowStatement = 20 * time.Millisecond
	cacheBytes       = 8 << 20 // for what is known of statement texts
)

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
	Held(gid mtm.GID, xid uint64, obey func(api.Order))
	// Obeyed: PostgreSQL has done what was ordered.
	Obeyed(gid mtm.GID, done api.Order)
	// Gone: the session holds it no more. rolledBack: PostgreSQL said so, or was never sent its COMMIT; else nobody knows whether it was committed.
	// Only then may PostgreSQL be asked about xid: one that was not on its disk at a crash is given to another transaction.
	Gone(gid mtm.GID, xid uint64, rolledBack bool)
	// Wait blocks until the fate of gid is known; nil: committed where it must be. The end of ctx only ends the
	// waiting. It is called after Prepared(gid, nil, false).
	Wait(ctx context.Context, gid mtm.GID) *mtm.Error
	// Cancel: the client gave up or went away. The transaction is aborted if that is still possible; Wait returns the
	// outcome all the same.
	Cancel(gid mtm.GID)
	// PermitOrder is Permit for a transaction that only ends a user's prepared transaction. It may be granted while nothing else is.
	PermitOrder(ctx context.Context, age uint64, o mtm.Order) (mtm.GID, error)
	// Warm opens the sessions that commits need, or gives up after a while. It precedes DDL, which may lock the database against logins.
	Warm(ctx context.Context)
	// Turns returns the turn of the database.
	Turns() turns.Taker
	// OutageGrace is how long sessions outlast an outage; 0: for ever.
	OutageGrace() time.Duration
	// LoginsHang reports that PostgreSQL answers no login, so that clients need not wait for it.
	LoginsHang() bool

	fulldisk.Gate
}

// The keys of the log.
const (
	keyClient = "client"
	keyError  = "err"
)
