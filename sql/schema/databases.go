package schema

import (
	"context"
	_ "embed"
	"fmt"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/internal/text/anybytes"
)

//go:embed databases.sql
var databasesSQL string

// Database is a replicated database beside the home.
type Database struct {
	ID    mtm.DatabaseID
	OID   uint32 // on this node
	Name  string
	Since mtm.LSN // what this node wrote to it before is not replicated
}

// ReadDatabases lists them by name; conn is in the home. A schema that is older, or missing, has none.
func ReadDatabases(ctx context.Context, conn *pgx.Conn) ([]Database, error) {
	var there bool
	if err := conn.QueryRow(ctx, `SELECT pg_catalog.to_regclass('mtm.databases') IS NOT NULL`).Scan(&there); err != nil || !there {
		return nil, err
	}
	rows, _ := conn.Query(ctx, `SELECT id, datoid, datname::text, (since - '0/0')::int8 FROM mtm.databases JOIN pg_catalog.pg_database ON oid = datoid ORDER BY datname`)
	all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[Database])
	if err != nil {
		return nil, fmt.Errorf("list the replicated databases: %w", err)
	}
	return all, nil
}

// NoteAddition durably enters a database in mtm.additions.
func NoteAddition(ctx context.Context, home *pgx.Conn, name string) error {
	return inTx(ctx, home, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, `INSERT INTO mtm.additions SELECT oid FROM pg_database, set_config('synchronous_commit', 'local', true)
			WHERE datname = $1 ON CONFLICT DO NOTHING`, name)
		return err
	})
}

// Addition is a row of mtm.additions.
type Addition struct {
	OID  uint32
	Name string // empty: it was dropped
}

// ReadAdditions lists them. A schema that is older has none.
func ReadAdditions(ctx context.Context, home *pgx.Conn) ([]Addition, error) {
	var there bool
	if err := home.QueryRow(ctx, `SELECT pg_catalog.to_regclass('mtm.additions') IS NOT NULL`).Scan(&there); err != nil || !there {
		return nil, err
	}
	rows, _ := home.Query(ctx, `SELECT datoid, coalesce(datname::text, '') FROM mtm.additions LEFT JOIN pg_catalog.pg_database ON oid = datoid`)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[Addition])
}

// ForgetAddition undoes NoteAddition.
func ForgetAddition(ctx context.Context, home *pgx.Conn, a Addition) error {
	return inTx(ctx, home, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, `DELETE FROM mtm.additions WHERE datoid = $1`, a.OID)
		return err
	})
}

// DatabaseVerb says what a DatabaseOrder does.
type DatabaseVerb string

// The verbs.
const (
	CreateDatabase DatabaseVerb = "create"
	AddDatabase    DatabaseVerb = "add" // one that Origin has, and the other nodes copy
	RenameDatabase DatabaseVerb = "rename"
	DropDatabase   DatabaseVerb = "drop"
)

// DatabaseOrder is a change of the set of replicated databases. It is stored in journals.
type DatabaseOrder struct {
	Verb   DatabaseVerb   `json:"verb"`
	ID     mtm.DatabaseID `json:"id"`
	Name   string         `json:"name,omitempty"` // that it gets
	Role   string         `json:"role,omitempty"` // of the client
	Origin mtm.NodeID     `json:"origin"`
	Force  bool           `json:"force,omitempty"`

	// Of CreateDatabase.
	TemplateID mtm.DatabaseID `json:"template_id,omitempty"` // a replicated template
	Template   string         `json:"template,omitempty"`    // … or another
	Options    string         `json:"options,omitempty"`     // the others, as SQL
	Likeness   string         `json:"likeness,omitempty"`    // of the result on Origin
	Copied     bool           `json:"copied,omitempty"`      // Origin's Template is not empty, so the other nodes copy the result
}

// SendDatabaseOrder applies o in tx, which must commit on all nodes.
func SendDatabaseOrder(ctx context.Context, tx pgx.Tx, o DatabaseOrder) error {
	text, err := anybytes.Marshal(o)
	if err == nil {
		// The marks account for its writes to pg_database.
		_, err = tx.Exec(ctx, `SELECT mtm.say('mtm.mark', 'roles'), mtm.apply_database($1), mtm.say('mtm.mark', 'told'), mtm.say('mtm.database', $1)`, string(text))
	}
	return err
}

// InstallBeside is Install for a database beside the home.
func InstallBeside(ctx context.Context, conn, home *pgx.Conn) error {
	var p Params
	if err := home.QueryRow(ctx, `SELECT id, cluster FROM mtm.node`).Scan(&p.NodeID, &p.Cluster); err != nil {
		return fmt.Errorf("read the installation: %w", err)
	}
	settings, err := ReadSettings(ctx, home)
	if err != nil {
		return err
	}
	p.Nodes, p.home = []Node{{ID: p.NodeID}}, settings
	return Install(ctx, conn, p)
}

// UninstallBeside undoes InstallBeside, if that was done, in a database that was never replicated.
func UninstallBeside(ctx context.Context, conn *pgx.Conn) error {
	if version, err := Version(ctx, conn); err != nil || version == 0 {
		return err
	}
	if err := setUpRemoval(ctx, conn); err != nil {
		return err
	}
	return inTx(ctx, conn, func(tx pgx.Tx) error { return execAll(ctx, tx, workForMtm, uninstallSQL) })
}

// AdoptClone completes a database that CREATE DATABASE has copied from a replicated one. A copy has no settings of its own, and so no guard.
func AdoptClone(ctx context.Context, conn *pgx.Conn) error {
	return inTx(ctx, conn, func(tx pgx.Tx) error {
		return execAll(ctx, tx, `UPDATE mtm.node SET guard_before = NULL;
			DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET default_transaction_read_only = on', current_database()); END $$`)
	})
}

// ListCopy enters a copy with a hidden name in the home of a new node, whose slot is made later.
func ListCopy(ctx context.Context, home *pgx.Conn, id mtm.DatabaseID, dueName string) error {
	_, err := home.Exec(ctx, `INSERT INTO mtm.databases
		VALUES ($1::int8, (SELECT oid FROM pg_catalog.pg_database WHERE datname = mtm.hidden_database('new', $1::int8)), pg_catalog.pg_current_wal_insert_lsn(), $2)`,
		int64(id), dueName)
	if err == nil {
		_, err = home.Exec(ctx, `SELECT mtm.label_databases()`)
	}
	return err
}

// DropStaleLabels removes what mtm.label_databases has made for databases that are gone.
func DropStaleLabels(ctx context.Context, home *pgx.Conn) error {
	_, err := home.Exec(ctx, `SELECT pg_replication_origin_drop(roname) FROM pg_replication_origin
		WHERE starts_with(roname, 'mtm_database_') AND roname NOT IN (SELECT 'mtm_database_' || oid FROM pg_database)`)
	return err
}

// Likeness describes what two databases without objects must have in common.
func Likeness(ctx context.Context, conn *pgx.Conn) (text string, err error) {
	err = conn.QueryRow(ctx, `SELECT format('encoding %s, LC_COLLATE %s, LC_CTYPE %s, locale provider %s %s, schema public %s',
			pg_encoding_to_char(encoding), datcollate, datctype, datlocprovider, coalesce(to_jsonb(d) ->> 'datlocale', to_jsonb(d) ->> 'daticulocale'),
			(SELECT format('of %s with privileges %s', nspowner::regrole, nspacl) FROM pg_namespace WHERE nspname = 'public'))
		FROM pg_database d WHERE datname = current_database()`).Scan(&text)
	return text, err
}

// FirstObject names something that users have made in the database of conn; "": there is nothing.
func FirstObject(ctx context.Context, conn *pgx.Conn) (name string, err error) {
	// An object either depends on another, or is in one of the catalogs that follow.
	err = conn.QueryRow(ctx, `SELECT coalesce((SELECT pg_describe_object(catalog, id, 0) FROM (
			SELECT classid, objid FROM pg_depend WHERE objid >= 16384
			UNION ALL SELECT tableoid, oid FROM pg_namespace WHERE nspname !~ '^pg_(toast_)?temp_'
			UNION ALL SELECT tableoid, oid FROM pg_extension UNION ALL SELECT tableoid, oid FROM pg_default_acl
			UNION ALL SELECT tableoid, oid FROM pg_publication UNION ALL SELECT tableoid, oid FROM pg_foreign_data_wrapper
			UNION ALL SELECT tableoid, oid FROM pg_cast UNION ALL SELECT tableoid, oid FROM pg_proc
			UNION ALL SELECT 'pg_largeobject'::regclass, oid FROM pg_largeobject_metadata
		) o (catalog, id) WHERE id >= 16384 OR catalog = 'pg_largeobject'::regclass ORDER BY id LIMIT 1), '')`).Scan(&name)
	return name, err
}
