package schema

import (
	"context"
	"crypto/sha256"
	_ "embed"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/contract/seqcolumn"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgname"
	"mtm/internal/text/public"
)

// SchemaVersion is the version of the tables that Install makes and Upgrade leads to. Functions have none: Upgrade knows them by their text.
const SchemaVersion = 9

// Publication is the name of the publication that the slot reads.
const Publication = "mtm"

// AdminRole is the role whose members may connect while the node is not online.
const AdminRole = "mtm_admin"

var (
	//go:embed role.sql
	roleSQL string
	//go:embed tables.sql
	tablesSQL string
	//go:embed state.sql
	stateSQL string
	//go:embed caller.sql
	callerSQL string
	//go:embed said.sql
	saidSQL string
	//go:embed status.sql
	statusSQL string
	//go:embed channel.sql
	channelSQL string
	//go:embed ask.sql
	askSQL string
	//go:embed admin.sql
	adminSQL string
	//go:embed sequences.sql
	sequencesSQL string
	//go:embed sequences_ddl.sql
	sequencesDDLSQL string
	//go:embed monotonic.sql
	monotonicSQL string
	//go:embed repack.sql
	repackSQL string
	//go:embed blocks.sql
	blocksSQL string
	//go:embed heads.sql
	headsSQL string
	//go:embed heads070.sql
	heads070SQL string
	//go:embed masks.sql
	masksSQL string
	//go:embed deals.sql
	dealsSQL string
	//go:embed setback.sql
	setBackSQL string
	//go:embed local.sql
	localSQL string
	//go:embed roles.sql
	rolesSQL string
	//go:embed ddl.sql
	ddlSQL string
	//go:embed nested_locks.sql
	nestedLocksSQL string
	//go:embed replay.sql
	replaySQL string
	//go:embed replay_values.sql
	replayValuesSQL string
	//go:embed replay_check.sql
	replayCheckSQL string
	//go:embed describe.sql
	describeSQL string
	//go:embed apply.sql
	applySQL string
	//go:embed runners.sql
	runnersSQL string
	//go:embed procedures.sql
	proceduresSQL string
	//go:embed copies.sql
	copiesSQL string
	//go:embed rights.sql
	rightsSQL string
	//go:embed reading.sql
	readingSQL string
	//go:embed protect.sql
	protectSQL string
	//go:embed grants.sql
	grantsSQL string
	//go:embed planning.sql
	planningSQL string
	//go:embed event_triggers.sql
	eventTriggersSQL string
	//go:embed bypass.sql
	bypassSQL string
	//go:embed drift.sql
	driftSQL string
	//go:embed largeobjects.sql
	largeObjectsSQL string
	//go:embed prepared.sql
	preparedSQL string
	//go:embed readonly.sql
	readOnlySQL string
	//go:embed journal.sql
	journalSQL string
	//go:embed clauses.sql
	clausesSQL string
	//go:embed drawn.sql
	drawnSQL string
	//go:embed untold.sql
	untoldSQL string
	//go:embed setval.sql
	setvalSQL string
	//go:embed light.sql
	lightSQL string
	//go:embed exact.sql
	exactSQL string
	//go:embed derive.sql
	deriveSQL string
	//go:embed tuning.sql
	tuningSQL string
	//go:embed words.sql
	wordsSQL string
	//go:embed passwords.sql
	passwordsSQL string
	//go:embed names.sql
	namesSQL string
	//go:embed snapshot.sql
	snapshotSQL string
	//go:embed rowlocks.sql
	rowLocksSQL string
	//go:embed virtual.sql
	virtualSQL string
	//go:embed index.sql
	indexSQL string
	//go:embed standin.sql
	standInSQL string
	//go:embed setup.sql
	setupSQL string
	//go:embed uninstall.sql
	uninstallSQL string
)

// functionsSQL is run by Install, and by Upgrade when it is not what was run last. It is safe to repeat, and describes only the present: what
// an earlier version has left is the business of migrations.
var functionsSQL = []string{
	publicationsSQL, stateSQL, callerSQL, saidSQL, wordsSQL, passwordsSQL, statusSQL, channelSQL, askSQL, lockViewSQL, sessionsSQL, activitySQL, advisorySQL, adminSQL, initClusterSQL, sequencesSQL,
	heads070SQL, headsSQL, dealsSQL, setBackSQL, setvalSQL, masksSQL,
	strings.Replace(monotonicSQL, ":links", seqcolumn.Links, 1), repackSQL, blocksSQL, localSQL, settingsSQL, databasesSQL, drawnSQL, untoldSQL,
	sequencesDDLSQL, withGlobals.Replace(rolesSQL), clausesSQL, describeSQL, snapshotSQL, exactSQL, deriveSQL, replayValuesSQL, tuningSQL, nestedLocksSQL, ddlSQL, replaySQL, replayCheckSQL, applySQL, runnersSQL, proceduresSQL, copiesSQL, rightsSQL, readingSQL, rowLocksSQL, virtualSQL, preparedSQL, readOnlySQL, journalSQL,
	eventsSQL, indexSQL, standInSQL, bypassSQL, directSQL, lightSQL, largeObjectsSQL, withGlobals.Replace(driftSQL), oidsSQL, withGlobals.Replace(dumpsSQL), subscriptionsSQL, previousSQL, unloggedSQL, namesSQL, strings.Replace(protectSQL, ":item", pgname.ItemSQL, 1), grantsSQL, planningSQL, eventTriggersSQL,
}

// functionsDigest tells one functionsSQL from another.
func functionsDigest() string {
	sum := sha256.Sum256([]byte(strings.Join(functionsSQL, "")))
	return hex.EncodeToString(sum[:8])
}

// Node is a configured node as mtm.nodes() shows it.
type Node struct {
	ID       mtm.NodeID
	ConnInfo string // URL or keyword form; a password in it is not stored
}

// Params says which node of which cluster a PostgreSQL becomes.
type Params struct {
	NodeID  mtm.NodeID
	Cluster string // name or identifier of the cluster, for people to read
	Nodes   []Node // all configured nodes, this one among them
	Route   Route

	home Settings // nil: the database is the home, which alone has the settings
}

func (p Params) validate() error {
	var all mtm.NodeSet
	for _, n := range p.Nodes {
		if !n.ID.Valid() || all.Has(n.ID) {
			return invalid("node id %d is used twice, or is not between 1 and %d", n.ID, mtm.MaxNodes)
		}
		all = all.With(n.ID)
	}
	if !all.Has(p.NodeID) {
		return invalid("node %d is not among the configured nodes %v", p.NodeID, all)
	}
	return nil
}

func invalid(format string, args ...any) error {
	return &mtm.Error{Code: "22023", Msg: fmt.Sprintf(format, args...)}
}

// Install makes the database of conn, a superuser's session, part of a cluster. All of it happens in one transaction: an error,
// an *mtm.Error where the cause is known, leaves nothing behind. Sequences and tables that exist are adapted.
func Install(ctx context.Context, conn *pgx.Conn, p Params) error {
	if err := p.validate(); err != nil {
		return err
	}
	version, err := Version(ctx, conn)
	if err != nil {
		return err
	}
	if version != 0 {
		return &mtm.Error{Code: "42710", Msg: "this database belongs to a cluster already",
			Hint: "Choose another database, or an empty PostgreSQL."}
	}
	return creating(ctx, conn, func(tx pgx.Tx) error {
		unmute, err := muteEventTriggers(ctx, tx)
		if err != nil {
			return err
		}
		if err := install(ctx, tx, p); err != nil {
			return err
		}
		return execAll(ctx, tx, unmute)
	})
}

// defaultModeSQL gives the existing sequences mode $1, unless the server or the database has chosen one.
const defaultModeSQL = `SELECT pg_catalog.set_config('mtm.sequence_mode', $1, true) WHERE coalesce(pg_catalog.current_setting('mtm.sequence_mode', true), '') = ''`

func install(ctx context.Context, tx pgx.Tx, p Params) error {
	var makesRole bool
	if err := tx.QueryRow(ctx, `SELECT to_regrole($1) IS NULL`, AdminRole).Scan(&makesRole); err != nil {
		return err
	}
	settings := p.home
	if p.home == nil {
		settings = initialSettings(p)
	}
	if _, err := tx.Exec(ctx, defaultModeSQL, settings.SequenceMode()); err != nil {
		return err
	}
	if err := execAll(ctx, tx, roleSQL, tablesSQL, publicationsSQL, adoptStepsSQL); err != nil {
		return err
	}
	if err := finishInstall(ctx, tx, p, makesRole); err != nil {
		return err
	}
	if p.home == nil {
		if err := writeSettings(ctx, tx, settings); err != nil {
			return err
		}
	}
	if _, err := tx.Exec(ctx, logExistingSQL, string(settings.Route())); err != nil {
		return fmt.Errorf("make the unlogged tables logged: %w", err)
	}
	return execAll(ctx, tx, restoreModesSQL, forgetModesSQL)
}

// finishInstall does all that comes after the tables. madeRole: this transaction has created AdminRole.
func finishInstall(ctx context.Context, tx pgx.Tx, p Params, madeRole bool) error {
	_, err := tx.Exec(ctx, `INSERT INTO mtm.version (version, functions) VALUES ($1, $2)`, SchemaVersion, functionsDigest())
	if err != nil {
		return fmt.Errorf("record the version: %w", err)
	}
	_, err = tx.Exec(ctx, `INSERT INTO mtm.node (id, cluster, guard_before, made_role)
		VALUES ($1, $2,
			(SELECT split_part(c, '=', 2) FROM pg_db_role_setting s, unnest(s.setconfig) c
			 WHERE s.setrole = 0 AND s.setdatabase = (SELECT oid FROM pg_database WHERE datname = current_database())
			   AND c LIKE 'default_transaction_read_only=%'),
			$3)`, int(p.NodeID), p.Cluster, madeRole)
	if err != nil {
		return fmt.Errorf("record the node: %w", err)
	}
	if err := writeNodes(ctx, tx, p.Nodes); err != nil {
		return err
	}
	return execAll(ctx, tx, append(slices.Clone(functionsSQL), setupSQL)...)
}

// SetNodes replaces the configured nodes that mtm.nodes() shows.
func SetNodes(ctx context.Context, conn *pgx.Conn, nodes []Node) error {
	return inTx(ctx, conn, func(tx pgx.Tx) error { return writeNodes(ctx, tx, nodes) })
}

func writeNodes(ctx context.Context, tx pgx.Tx, nodes []Node) error {
	if _, err := tx.Exec(ctx, `DELETE FROM mtm.peers`); err != nil {
		return fmt.Errorf("clear the nodes: %w", err)
	}
	for _, n := range nodes {
		_, err := tx.Exec(ctx, `INSERT INTO mtm.peers VALUES ($1, $2)`, int(n.ID), RedactConnInfo(n.ConnInfo))
		if err != nil {
			return fmt.Errorf("record node %d: %w", n.ID, err)
		}
	}
	return nil
}

// Version is the version of the schema in the database of conn, 0 if there is none. A schema "mtm" that is not ours
// is an error (42P06).
func Version(ctx context.Context, conn *pgx.Conn) (int, error) {
	var exists, ours bool
	// Reading a relation that an ordinary role has made there could run its code.
	err := conn.QueryRow(ctx, `SELECT pg_catalog.to_regnamespace('mtm') IS NOT NULL, EXISTS (SELECT FROM pg_catalog.pg_class c
		JOIN pg_catalog.pg_roles r ON r.oid OPERATOR(pg_catalog.=) c.relowner
		WHERE c.oid OPERATOR(pg_catalog.=) pg_catalog.to_regclass('mtm.version')::pg_catalog.oid AND (r.rolsuper OR r.rolname OPERATOR(pg_catalog.=) current_user))`).
		Scan(&exists, &ours)
	if err != nil {
		return 0, fmt.Errorf("look for the schema mtm: %w", err)
	}
	if !exists {
		return 0, nil
	}
	if !ours {
		return 0, &mtm.Error{Code: "42P06", Msg: `schema "mtm" already exists and was not created by mtm`,
			Hint: "Rename it: ALTER SCHEMA mtm RENAME TO ..."}
	}
	var version int
	if err := conn.QueryRow(ctx, `SELECT version FROM mtm.version`).Scan(&version); err != nil {
		return 0, fmt.Errorf("read the version of the schema mtm: %w", err)
	}
	return version, nil
}

// Outdated reports whether there is something for Upgrade to do. A schema newer than this program is an error.
func Outdated(ctx context.Context, conn *pgx.Conn) (bool, error) {
	_, outdated, err := installed(ctx, conn)
	return outdated, err
}

// Upgrade brings an installed schema to what this program needs, in one transaction; the node may be in use.
func Upgrade(ctx context.Context, conn *pgx.Conn) error {
	version, outdated, err := installed(ctx, conn)
	if err != nil || !outdated {
		return err
	}
	return creating(ctx, conn, func(tx pgx.Tx) error { return migrate(ctx, tx, version) })
}

// installed is the version of the schema, and whether anything in it is not as this program makes it.
func installed(ctx context.Context, conn *pgx.Conn) (version int, outdated bool, err error) {
	version, err = Version(ctx, conn)
	switch {
	case err != nil:
		return 0, false, err
	case version == 0:
		return 0, false, public.Mark(&mtm.Error{Code: "3F000", Msg: "this database belongs to no cluster, but mtmd's data_dir does",
			Detail: "Check the setting postgres. After mtmctl uninstall or finish-restore, empty data_dir."})
	case version > SchemaVersion:
		return 0, false, public.Mark(&mtm.Error{Code: mtm.CodeNotSupported,
			Msg:  fmt.Sprintf("the schema mtm has version %d, but this program supports version %d", version, SchemaVersion),
			Hint: "Start the newer mtmd that created it."})
	case version < SchemaVersion:
		return version, true, nil
	}
	var functions string
	if err := conn.QueryRow(ctx, `SELECT functions FROM mtm.version`).Scan(&functions); err != nil {
		return 0, false, fmt.Errorf("read the version of the schema mtm: %w", err)
	}
	return version, functions != functionsDigest(), nil
}

// Uninstall takes everything away that Install made, the slots and origins of mtm in this database too, and gives
// sequences and replica identities back as the user made them. The daemon must be down (55006), and no transaction
// of the cluster may be left prepared (55000). Without an installation it only clears slots and origins.
func Uninstall(ctx context.Context, conn *pgx.Conn) error {
	version, err := Version(ctx, conn)
	if err != nil {
		return err
	}
	if err := checkIdle(ctx, conn); err != nil {
		return err
	}
	if version != 0 {
		err := inTx(ctx, conn, func(tx pgx.Tx) error { return execAll(ctx, tx, uninstallSQL) })
		if err != nil {
			return err
		}
	}
	return dropReplication(ctx, conn)
}

// checkIdle refuses while somebody still works with what Uninstall would remove.
func checkIdle(ctx context.Context, conn *pgx.Conn) error {
	var holder, reader, prepared int
	err := conn.QueryRow(ctx, `SELECT coalesce((`+holderSQL+`), 0),
		coalesce((SELECT max(active_pid) FROM pg_replication_slots WHERE slot_name ~ '^mtm(_.*)?$' AND database = current_database()), 0),
		(SELECT count(*) FROM pg_prepared_xacts WHERE gid LIKE 'mtm-%' AND database = current_database())`).
		Scan(&holder, &reader, &prepared)
	switch {
	case err != nil:
		return fmt.Errorf("look for users of the schema mtm: %w", err)
	case holder != 0, reader != 0:
		return &mtm.Error{Code: "55006", Msg: "mtmd is running on this database",
			Detail: fmt.Sprintf("Its session is process %d.", max(holder, reader)), Hint: "Stop mtmd first."}
	case prepared != 0:
		return &mtm.Error{Code: "55000",
			Msg:  fmt.Sprintf("%d transactions of the cluster are prepared here and not finished", prepared),
			Hint: "Start mtmd, which finishes them. " + removalFix}
	}
	return nil
}

// inTx runs f in a transaction that may write, whatever the database's default, and that nothing of the user's
// settings disturbs.
func inTx(ctx context.Context, conn *pgx.Conn, f func(pgx.Tx) error) error {
	return pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{IsoLevel: pgx.ReadCommitted, AccessMode: pgx.ReadWrite},
		func(tx pgx.Tx) error {
			if err := execAll(ctx, tx, `SET LOCAL client_min_messages = warning; SET LOCAL search_path = pg_catalog, pg_temp`); err != nil {
				return err
			}
			return f(tx)
		})
}

// execAll runs scripts of several statements each.
func execAll(ctx context.Context, tx pgx.Tx, scripts ...string) error {
	for _, script := range scripts {
		if _, err := tx.Conn().PgConn().Exec(ctx, script).ReadAll(); err != nil {
			return scriptError(script, err)
		}
	}
	return nil
}

// scriptError says which line of a script failed: PostgreSQL tells a position in characters.
func scriptError(script string, err error) error {
	var pg *pgconn.PgError
	if !errors.As(err, &pg) || pg.Position <= 0 || int(pg.Position) > len(script) {
		return fmt.Errorf("schema mtm: %w", err)
	}
	line := 1
	for _, c := range script[:pg.Position-1] {
		if c == '\n' {
			line++
		}
	}
	return fmt.Errorf("schema mtm, line %d of the script: %w", line, err)
}
