package schema

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
)

// Inventory is what a database holds of mtm, and what would keep Remove from taking it away.
type Inventory struct {
	Server     string                `json:"system_identifier"`
	Database   string                `json:"database"`
	Standby    bool                  `json:"standby"`
	Running    bool                  `json:"mtmd_running"` // an mtmd serves this database
	Installed  bool                  `json:"installed"`    // it has schema mtm
	KeptModes  bool                  `json:"kept_modes"`   // by Removal.KeepModes, for the next Install
	Cluster    string                `json:"cluster"`
	NodeID     int                   `json:"node_id"`
	Configured []int                 `json:"configured"` // the cluster's nodes, as far as this one knows
	Sequences  int                   `json:"sequences"`  // that mtm has changed
	Identities int                   `json:"replica_identities"`
	Slots      int                   `json:"slots"`
	Origins    int                   `json:"origins"`
	Prepared   []PreparedTransaction `json:"prepared"`
	Dependents []string              `json:"dependents"` // users' objects that would be dropped with schema mtm
	Coverage   Coverage              `json:"coverage"`   // of the main database of a restored server

	Others []string `json:"other_databases,omitempty"` // that are counted in; Inspect looks at one database
}

// ownSlots and ownOrigins are FROM clauses. Origins are the whole server's: they are left alone if another database has a slot of mtm.
const (
	ownSlots   = `pg_replication_slots WHERE slot_name ~ '^mtm(_.*)?$' AND database = current_database()`
	ownOrigins = `pg_replication_origin WHERE roname ~ '^mtm([^a-z].*)?$'
		AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name ~ '^mtm(_.*)?$' AND NOT temporary AND database <> current_database())`
)

// setUpRemoval makes a session independent of the settings of its role and database, and bounds each wait for a lock.
func setUpRemoval(ctx context.Context, conn *pgx.Conn) error {
	_, err := conn.Exec(ctx, `SELECT pg_catalog.set_config(name, value, false) FROM (VALUES ('search_path', 'pg_catalog, pg_temp'),
		('lock_timeout', '30s'), ('statement_timeout', '0'), ('transaction_timeout', '0'), ('quote_all_identifiers', 'off'),
		('default_transaction_read_only', 'off'), ('default_transaction_isolation', 'read committed')) s (name, value)
		WHERE pg_catalog.current_setting(name, true) IS NOT NULL`)
	return err
}

// Inspect takes the inventory. It changes nothing, and waits for no lock on a user's object, which a prepared transaction may hold.
// conn is a superuser's session (42501), and keeps other settings afterwards.
func Inspect(ctx context.Context, conn *pgx.Conn) (inv Inventory, err error) {
	if err := setUpRemoval(ctx, conn); err != nil {
		return inv, err
	}
	if conn.PgConn().ParameterStatus("is_superuser") != "on" {
		return inv, &mtm.Error{Code: "42501", Msg: fmt.Sprintf("role %q is not a superuser", conn.Config().User), Hint: "Connect as postgres, or as mtmd's role."}
	}
	err = conn.QueryRow(ctx, `SELECT system_identifier::text, current_database(), pg_is_in_recovery(),
		EXISTS (`+holderSQL+`) OR EXISTS (SELECT FROM `+ownSlots+` AND active),
		(SELECT count(*) FROM `+ownSlots+`), (SELECT count(*) FROM `+ownOrigins+`), `+keptModes+` IS NOT NULL FROM pg_control_system()`).
		Scan(&inv.Server, &inv.Database, &inv.Standby, &inv.Running, &inv.Slots, &inv.Origins, &inv.KeptModes)
	if err != nil {
		return inv, fmt.Errorf("inspect the server: %w", err)
	}
	version, err := Version(ctx, conn)
	if err != nil {
		return inv, err
	}
	inv.Installed = version != 0
	inv.Coverage = Coverage{AtTarget: PresenceUnset, Online: []Period{}}
	if inv.Installed && !inv.Standby {
		if inv.Coverage, err = readCoverage(ctx, conn); err != nil {
			return inv, fmt.Errorf("read when the node was online: %w", err)
		}
	}
	if inv.Prepared, err = readPrepared(ctx, conn, inv.Installed); err != nil || !inv.Installed {
		return inv, err
	}
	err = conn.QueryRow(ctx, `SELECT cluster, id, ARRAY(SELECT id FROM mtm.peers ORDER BY 1),
		(SELECT count(*) FROM mtm.sequences JOIN pg_sequence ON seqrelid = seqid WHERE stepped),
		(SELECT count(*) FROM mtm.full_identity JOIN pg_class c ON c.oid = relid) FROM mtm.node`).
		Scan(&inv.Cluster, &inv.NodeID, &inv.Configured, &inv.Sequences, &inv.Identities)
	if err != nil {
		return inv, fmt.Errorf("inspect schema mtm: %w", err)
	}
	inv.Dependents, err = inspectDependents(ctx, conn, inv)
	return inv, err
}

// inspectDependents is dependents for a schema of any version. An older one cannot tell its own objects from a user's, so it is upgraded
// in a transaction that is rolled back. Where that is not possible now, the list is empty, and Remove makes the check.
func inspectDependents(ctx context.Context, conn *pgx.Conn, inv Inventory) ([]string, error) {
	version, outdated, err := installed(ctx, conn)
	switch {
	case err != nil:
		return nil, err
	case !outdated:
		return dependents(ctx, conn)
	case inv.Standby || inv.Running:
		return nil, nil
	}
	tx, err := conn.Begin(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { _ = tx.Rollback(ctx) }() // a failure ends the session, and the transaction with it
	if err := migrate(ctx, tx, version); isLockTimeout(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return dependents(ctx, conn)
}

func isLockTimeout(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && pg.Code == pgpool.CodeLockTimeout
}

// dependents lists users' objects that are in schema mtm or depend on something in it, such as a view of mtm.status().
func dependents(ctx context.Context, conn *pgx.Conn) (names []string, err error) {
	err = conn.QueryRow(ctx, `WITH members AS (
			SELECT classid, objid FROM mtm.schema_members()
			UNION SELECT tableoid, oid FROM pg_type WHERE typnamespace = 'mtm'::regnamespace)
		SELECT ARRAY(SELECT mtm.user_objects()
			UNION SELECT pg_describe_object(d.classid, d.objid, d.objsubid)
			FROM members m JOIN pg_depend d ON (d.refclassid, d.refobjid) = (m.classid, m.objid), pg_identify_object(d.classid, d.objid, 0) o
			WHERE d.deptype = 'n' AND o.identity !~ '(^|^for | on | for )mtm[.]'
				AND (d.classid, d.objid) NOT IN (SELECT tableoid, oid FROM pg_event_trigger WHERE evtname ~ '^[!~]mtm_'
					UNION ALL SELECT tableoid, oid FROM pg_trigger WHERE tgfoid IN ('mtm.watch'::regproc, 'mtm.truncated'::regproc, to_regproc('mtm.tell_settings')))
			ORDER BY 1 LIMIT $1)`, listLimit).Scan(&names)
	if err != nil {
		return nil, fmt.Errorf("list what depends on schema mtm: %w", err)
	}
	return names, nil
}
