package schema

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgconf"
	"mtm/internal/pg/pgversion"
)

// Facts is what must be known of a PostgreSQL before it joins a cluster. It travels to the other nodes as JSON. Fields
// that the server's version does not know are zero.
type Facts struct {
	Version          int    // server_version_num, 150018
	SystemIdentifier string // of the data directory, decimal
	Database         string
	Owner            string   // of the database
	DatabaseSettings []string // "name=value" of ALTER DATABASE … SET, sorted
	User             string
	Superuser        bool
	LoginMethod      string // of pg_hba.conf, for this role by the local socket; empty: not by that, or not known
	InRecovery       bool
	Settings         map[string]string // of settingNames, as SHOW prints numbers without units
	Results          pgconf.Results    // the server's settings that change results; nil without Superuser

	Encoding         string // of the database
	Collate          string
	Ctype            string
	Provider         string // "libc", "icu" or "builtin"
	Locale           string // of icu and builtin
	ZoneRules        string // a digest; empty: not known
	CollationVersion string // what the server's library has now; empty for C, POSIX and builtin

	SlotsUsed      int
	OriginsUsed    int
	SendersUsed    int
	Connections    int // client sessions now
	ConnLimit      int // of the database; -1: none
	Tables         []string
	Keyless        []string // among Tables, those without a primary key that could be a replica identity
	Unlogged       []string
	OtherObjects   []string // "view public.v", "function f(integer)": user objects that are no tables
	LargeObjects   int64
	Prepared       []string // prepared transactions of this database
	MtmSlots       []string
	MtmOrigins     []string
	Subscriptions  []string
	GuardOff       []string // roles whose own default_transaction_read_only is off
	Sessions       []string // others' sessions in this database, by pid, with their application_name
	Roles          []string // all roles of the server but the predefined ones
	Installed      int      // Version()
	ForeignSchema  bool     // a schema mtm that is not ours
	HasPublication bool     // a publication mtm
	EarlierSteps   []string // sequences whose increment looks like the step of an earlier cluster
	ReadOnly       bool     // the database's own default_transaction_read_only is on

	OtherClusters  []string // other databases of the server that have a slot of mtm
	Sequences      []string
	Committing     []string // procedures that may run COMMIT or ROLLBACK
	Tablespaces    []string // that users made, and that this database uses
	OtherSlots     []string // replication slots of others
	InvalidIndexes []string // that a concurrent build has left
	OIDDependent   []string // definitions that would mean something else on each node

	Obstacles map[string][]string // what else mtmctl advise finds in the catalogs, by its kind
}

// Empty reports whether the database holds nothing of a user's.
func (f Facts) Empty() bool {
	return len(f.Tables) == 0 && len(f.OtherObjects) == 0 && f.LargeObjects == 0
}

// listLimit bounds each list of Facts: they are to be read by people.
const listLimit = 1000

// settingNames are what Check looks at. Some are unknown to some versions.
var settingNames = []string{
	"wal_level", "max_prepared_transactions", "max_replication_slots", "max_active_replication_origins", "max_wal_senders",
	"max_connections", "superuser_reserved_connections", "reserved_connections", "fsync", "full_page_writes", "event_triggers",
	"max_slot_wal_keep_size", "idle_replication_slot_timeout", "synchronous_standby_names", "default_transaction_isolation", "shared_preload_libraries",
}

// userObject is the condition that the object of pg_class, pg_proc, … with the alias o belongs to the user: not to the system,
// not to us, not to an extension.
func userObject(catalog, namespace string) string {
	return `o.oid >= 16384 AND o.` + namespace + ` NOT IN (SELECT oid FROM pg_namespace
			WHERE nspname IN ('pg_catalog', 'information_schema', 'mtm') OR nspname ~ '^pg_(toast|temp)')
		AND NOT EXISTS (SELECT FROM pg_depend d WHERE d.classid = '` + catalog + `'::regclass AND d.objid = o.oid AND d.deptype = 'e')`
}

var userRelation = userObject("pg_class", "relnamespace")

var factsSQL = `SELECT current_setting('server_version_num')::int,
	(SELECT system_identifier::text FROM pg_control_system()),
	current_database(), current_user::text,
	(SELECT rolsuper FROM pg_roles WHERE rolname = current_user),
	pg_is_in_recovery(),
	(SELECT json_object_agg(name, CASE name WHEN 'default_transaction_isolation' THEN reset_val ELSE setting END) FROM pg_settings WHERE name = ANY ($1)),
	pg_encoding_to_char(d.encoding), coalesce(d.datcollate, ''), coalesce(d.datctype, ''),
	CASE d.datlocprovider WHEN 'c' THEN 'libc' WHEN 'i' THEN 'icu' WHEN 'b' THEN 'builtin' ELSE d.datlocprovider::text END,
	coalesce(to_jsonb(d) ->> 'datlocale', to_jsonb(d) ->> 'daticulocale', ''),
	CASE WHEN d.datlocprovider = 'b' THEN '' ELSE coalesce(pg_database_collation_actual_version(d.oid), '') END,
	(SELECT count(*) FROM pg_replication_slots),
	(SELECT count(*) FROM pg_replication_origin),
	(SELECT count(*) FROM pg_stat_replication),
	(SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'),
	d.datconnlimit,
	ARRAY(SELECT o.oid::regclass::text FROM pg_class o
		WHERE o.relkind IN ('r', 'p') AND ` + userRelation + ` ORDER BY 1 LIMIT $2),
	ARRAY(SELECT o.oid::regclass::text FROM pg_class o
		WHERE o.relkind = 'r' AND o.relpersistence = 'p' AND ` + userRelation + `
			AND NOT EXISTS (SELECT FROM pg_index x WHERE x.indrelid = o.oid AND x.indisvalid AND x.indimmediate
			AND (x.indisprimary OR x.indisreplident)) ORDER BY 1 LIMIT $2),
	ARRAY(SELECT pg_describe_object('pg_class'::regclass, o.oid, 0) FROM pg_class o
			WHERE o.relkind NOT IN ('r', 'p', 'i', 'I', 't') AND ` + userRelation + `
		UNION ALL SELECT pg_describe_object('pg_proc'::regclass, o.oid, 0) FROM pg_proc o WHERE ` + userObject("pg_proc", "pronamespace") + `
		UNION ALL SELECT pg_describe_object('pg_type'::regclass, o.oid, 0) FROM pg_type o
			WHERE o.typtype IN ('d', 'e', 'r') AND ` + userObject("pg_type", "typnamespace") + `
		UNION ALL SELECT 'schema ' || quote_ident(o.nspname) FROM pg_namespace o
			WHERE ` + userObject("pg_namespace", "oid") + ` AND o.nspname NOT IN ('public', 'mtm') AND o.nspname !~ '^pg_'
		UNION ALL SELECT 'extension ' || quote_ident(extname) FROM pg_extension WHERE extname <> 'plpgsql'
		ORDER BY 1 LIMIT $2),
	(SELECT count(*) FROM pg_largeobject_metadata),
	ARRAY(SELECT gid FROM pg_prepared_xacts WHERE database = current_database() ORDER BY 1 LIMIT $2),
	ARRAY(SELECT slot_name::text FROM pg_replication_slots WHERE slot_name ~ '^mtm(_.*)?$' AND database = current_database() ORDER BY 1),
	ARRAY(SELECT roname FROM pg_replication_origin WHERE roname ~ '^mtm([^a-z].*)?$' ORDER BY 1),
	ARRAY(SELECT pid || ' ' || quote_literal(application_name) FROM pg_stat_activity WHERE datid = d.oid AND backend_type = 'client backend'
		AND pid <> pg_backend_pid() AND pid <> ALL (coalesce($3::int4[], '{}')) ORDER BY pid LIMIT $2),
	ARRAY(SELECT rolname::text FROM pg_roles WHERE oid >= 16384 OR oid = 10 ORDER BY 1 LIMIT $2),
	EXISTS (SELECT FROM pg_publication WHERE pubname = 'mtm'),
	pg_get_userbyid(d.datdba)::text,
	ARRAY(SELECT c FROM pg_db_role_setting s, unnest(s.setconfig) c WHERE s.setdatabase = d.oid AND s.setrole = 0
		AND c NOT LIKE 'default_transaction_read_only=%' ORDER BY c COLLATE "C" LIMIT $2),
	ARRAY(SELECT p.seqrelid::regclass::text FROM ` + earlierSteps + ` ORDER BY 1 LIMIT $2),
	EXISTS (SELECT FROM pg_db_role_setting WHERE setdatabase = d.oid AND setrole = 0 AND 'default_transaction_read_only=on' = ANY (setconfig))
FROM pg_database d WHERE d.datname = current_database()`

// loginSQL finds the line of pg_hba.conf that counts for this session, if that came by the local socket. Lines about groups and patterns are passed over.
const loginSQL = `SELECT coalesce((SELECT auth_method FROM pg_hba_file_rules r
	WHERE type = 'local' AND error IS NULL AND inet_client_addr() IS NULL AND user_name && ARRAY['all', current_user::text]
		AND (database && ARRAY['all', current_database()::text] OR 'sameuser' = ANY (database) AND current_database() = current_user)
	ORDER BY coalesce((to_jsonb(r) ->> 'rule_number')::int, line_number) LIMIT 1), '')`

// ReadFacts collects Facts in a read-only transaction. A user who is no superuser gets those that he may see.
func ReadFacts(ctx context.Context, conn *pgx.Conn) (Facts, error) {
	return ReadFactsBeside(ctx, conn, nil)
}

// ReadFactsBeside is ReadFacts for a program that has other sessions: those of the processes own are not among Facts.Sessions.
func ReadFactsBeside(ctx context.Context, conn *pgx.Conn, own []int32) (Facts, error) {
	var f Facts
	version, err := Version(ctx, conn)
	var e *mtm.Error
	if errors.As(err, &e) && e.Code == "42P06" {
		f.ForeignSchema = true
	} else if err != nil && !denied(err) {
		return Facts{}, err
	}
	f.Installed = version
	err = pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{AccessMode: pgx.ReadOnly}, func(tx pgx.Tx) error {
		if err := execAll(ctx, tx, `SET LOCAL search_path = pg_catalog, pg_temp`, `SET LOCAL jit = off`); err != nil {
			return err
		}
		if f.Version, err = serverVersion(ctx, tx); err != nil || pgversion.Number(f.Version).Major() < pgversion.Oldest {
			return err // the statement below would not be understood
		}
		err := tx.QueryRow(ctx, factsSQL, settingNames, listLimit, own).Scan(&f.Version, &f.SystemIdentifier, &f.Database, &f.User, &f.Superuser,
			&f.InRecovery, &f.Settings, &f.Encoding, &f.Collate, &f.Ctype, &f.Provider, &f.Locale, &f.CollationVersion,
			&f.SlotsUsed, &f.OriginsUsed, &f.SendersUsed, &f.Connections, &f.ConnLimit, &f.Tables, &f.Keyless, &f.OtherObjects,
			&f.LargeObjects, &f.Prepared, &f.MtmSlots, &f.MtmOrigins, &f.Sessions, &f.Roles, &f.HasPublication, &f.Owner, &f.DatabaseSettings,
			&f.EarlierSteps, &f.ReadOnly)
		if err == nil {
			err = f.readDifferences(ctx, tx)
		}
		if err != nil || !f.Superuser {
			return err
		}
		if f.Results, err = pgconf.ReadResults(ctx, tx); err != nil {
			return err
		}
		if f.Installed == 0 { // a cluster's own are replicated
			if err := f.Results.AddRoleSettings(ctx, tx); err != nil {
				return err
			}
		}
		if f.ZoneRules, err = pgconf.ReadZoneRules(ctx, tx); err != nil {
			return err
		}
		if err := f.readEventTriggers(ctx, tx); err != nil {
			return err
		}
		return tx.QueryRow(ctx, loginSQL).Scan(&f.LoginMethod)
	})
	if err == nil && f.Installed == 0 && len(f.Sequences) > 0 {
		err = f.readIDs(ctx, conn)
	}
	if err != nil {
		return Facts{}, fmt.Errorf("read the server's configuration and catalogs: %w", err)
	}
	return f, nil
}

// readEventTriggers takes that setting from the configuration files, if the session has set it for itself, as mtmd's do.
func (f *Facts) readEventTriggers(ctx context.Context, tx pgx.Tx) error {
	var off bool
	err := tx.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_settings s JOIN pg_file_settings f USING (name)
		WHERE s.source = 'session' AND CASE WHEN f.name = 'event_triggers' AND f.applied THEN NOT f.setting::bool END)`).Scan(&off)
	if off {
		f.Settings["event_triggers"] = "off"
	}
	return err
}

func serverVersion(ctx context.Context, tx pgx.Tx) (v int, err error) {
	err = tx.QueryRow(ctx, `SELECT current_setting('server_version_num')::int`).Scan(&v)
	return v, err
}

func denied(err error) bool {
	var pg *pgconn.PgError
	return errors.As(err, &pg) && pg.Code == "42501"
}
