// Package obstacle finds in the catalogs of a database what a cluster refuses, does not replicate, or uses up sooner.
//
// It is the one source for mtmctl advise and for the checks of setup and init-cluster. It only reads, needs neither schema mtm nor
// a privilege, and runs no code of users. Members of extensions count like other objects.
package obstacle

import (
	"context"
	_ "embed"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// Kind names a cause. mtmctl advise prints the values.
type Kind string

// The kinds.
const (
	Subscription      Kind = "subscription"
	InvalidIndex      Kind = "invalid-index"
	UnloggedTable     Kind = "unlogged-table"
	Tablespace        Kind = "tablespace"
	ReplicationSlot   Kind = "replication-slot"
	PreloadedLibrary  Kind = "preloaded-library"
	DirectWriter      Kind = "direct-writer"
	BackgroundWorker  Kind = "background-worker"
	ReplicaIdentity   Kind = "replica-identity"
	AccessMethod      Kind = "access-method"
	ReplicaTrigger    Kind = "replica-trigger"
	RemoteWrite       Kind = "remote-write"
	UndecodableText   Kind = "undecodable-text"
	LossyOutput       Kind = "lossy-output"
	IDsRunOut         Kind = "ids-run-out"
	UnreadSequence    Kind = "unread-sequence" // no obstacle, but it may hide one
	UnreadServerState Kind = "unread-server"   // the same
)

// Advice is what users are told of a kind.
type Advice struct{ Cause, Remedy string }

// Advice is empty for what could not be read.
func (k Kind) Advice() Advice { return advice[k] }

var advice = map[Kind]Advice{
	Subscription: {"A subscription writes on one node only, so a cluster refuses one that fills replicated tables.",
		"Let it catch up, and drop it before init-cluster; see docs/migrate.md. In a cluster it may fill only local tables."},
	InvalidIndex: {"Other nodes would not get an invalid index, so init-cluster refuses the database.",
		"Unless it is being built, run DROP INDEX or REINDEX INDEX."},
	UnloggedTable: {"With many writers, mtm makes unlogged tables logged, and replicates them like any other. " +
		"With one writer they stay unlogged, and their rows vanish when the leader changes.",
		"Allow for their WAL. If the database is in a cluster already, each node may have other rows: collect them as docs/tables.md describes."},
	Tablespace: {"Tablespaces are not replicated. A node that is added keeps all in its default tablespace.",
		"Give its data directory room for that, and create the tablespace on each node before DDL names it."},
	ReplicationSlot: {"A replication slot stays on its node, so its consumer stops while that node is down.",
		"Plan how the consumer moves to another node; see docs/change-feeds.md."},
	PreloadedLibrary: {"A preloaded library may start background workers or keep data of its own. Neither is replicated.",
		"Load the same on each node, and find out whether it writes to this database."},
	DirectWriter: {"These roles turn default_transaction_read_only off, so they can make unreplicated writes on a direct connection.",
		"Run ALTER ROLE ... RESET default_transaction_read_only."},
	BackgroundWorker: {"A background worker does not pass the gateway, so its writes fail with 25006, or stay on one node.",
		"Turn it off for this database, and run its jobs through a gateway, as docs/change-feeds.md shows for pg_cron."},
	ReplicaIdentity: {"UPDATE and DELETE fail with REPLICA IDENTITY NOTHING (55000), or if whole rows must be the identity and a column is unpublished (42P10). " +
		"With a VIRTUAL column they fail (42P10) in a function that has just altered or truncated the table.",
		"Give the table a primary key, and REPLICA IDENTITY DEFAULT or USING INDEX."},
	AccessMethod: {"mtm replicates the rows of heap tables, and these are stored otherwise.",
		"Run ALTER TABLE ... SET ACCESS METHOD heap."},
	ReplicaTrigger: {"Triggers and rules fire only on the node that writes, also with ENABLE REPLICA or ALWAYS.",
		"Use ordinary triggers: what they write is replicated."},
	RemoteWrite: {"A transaction that writes both to a foreign table and to the cluster fails with 0A000, and dblink commits by itself. Either fails with 25006 if it goes directly to a node's PostgreSQL.",
		"Write to the other server in a transaction of its own, and let each node reach it. If that is this cluster, connect to a gateway."},
	UndecodableText: {"This encoding accepts text that has no UTF-8 form. Writing such text fails with 22P05.",
		"Store it as bytea, or move to a database in UTF8."},
	LossyOutput: {"Values are replicated in their output form, which for PostGIS's box3d lacks the SRID.",
		"If the SRID matters, store a geometry."},
	IDsRunOut: {"These have few ids left. With many writers a sequence steps by 16, and runs out up to 32 times sooner.",
		"Make the columns bigint, and run ALTER SEQUENCE ... AS bigint NO MAXVALUE. Or create the cluster with one writer, whose ids are dense."},
}

// Object is one thing that was found.
type Object struct {
	Kind Kind
	Type string // such as "table"
	Name string // qualified
}

// Mark is a name in statements of this package, by which a reader of pg_stat_statements tells them from an application's.
const Mark = "_mtm_obstacles"

//go:embed catalog.sql
var catalogSQL string

// Read finds all but IDsRunOut, ordered by name, and locks no table. The search_path must be pg_catalog. onNode says that schema mtm is mtm's.
func Read(ctx context.Context, tx pgx.Tx, onNode bool) ([]Object, error) {
	rows, _ := tx.Query(ctx, catalogSQL, onNode) // CollectRows returns the error
	found, err := pgx.CollectRows(rows, pgx.RowToStructByPos[Object])
	if err != nil {
		return nil, fmt.Errorf("list what cannot be replicated: %w", err)
	}
	return found, nil
}
