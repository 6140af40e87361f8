package teardown

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/internal/pg/hidden"
	"mtm/sql/schema"
)

// Each step is done in the other replicated databases first, and in their home last, so that it can be repeated. They are found by their
// own schema mtm: after a restore from a dump, the OIDs that the home lists mean nothing.

// identitySQL tells which node of which cluster a database is.
const identitySQL = `SELECT pg_catalog.concat(id, ' ', cluster) FROM mtm.node`

// placeSQL gives another database with a lasting slot of mtm, and whether this one is labelled as replicated.
const placeSQL = `SELECT pg_catalog.to_regclass('mtm.databases') IS NOT NULL,
	coalesce((SELECT min(database::text) FROM pg_catalog.pg_replication_slots
		WHERE slot_name ~ '^mtm(_.*)?$' AND NOT temporary AND database <> pg_catalog.current_database()), ''),
	EXISTS (SELECT FROM pg_catalog.pg_replication_origin, pg_catalog.pg_database WHERE roname = 'mtm_database_' || oid AND datname = pg_catalog.current_database())`

// isHome reports whether the server's other replicated databases, if there are any, go with the one of conn. They do not with a restored
// dump beside a node. It fails for a database that is itself one of those.
func isHome(ctx context.Context, conn *pgx.Conn) (bool, error) {
	var lists, labelled bool
	var home string
	if err := conn.QueryRow(ctx, placeSQL).Scan(&lists, &home, &labelled); err != nil {
		return false, err
	}
	if labelled && lists && home == "" {
		var err error
		if home, err = homeWithoutSlot(ctx, conn); err != nil {
			return false, err
		}
	}
	if labelled && home != "" {
		return false, fmt.Errorf("this database is replicated with database %q, its cluster's main database: name that one", home)
	}
	return lists && home == "", nil
}

// possibleHomesSQL names the other labelled databases, unless this database lists some as its own, and so is their home.
const possibleHomesSQL = `SELECT datname::text FROM pg_catalog.pg_database JOIN pg_catalog.pg_replication_origin ON roname = 'mtm_database_' || oid
	WHERE NOT EXISTS (SELECT FROM mtm.databases) AND datname <> pg_catalog.current_database() AND datname !~ $1 AND datallowconn AND datconnlimit <> -2`

// homeWithoutSlot names the database that lists the one of conn as replicated with it, or returns "". It is for a server that was restored from
// a physical backup, which has no slot to show the home.
func homeWithoutSlot(ctx context.Context, conn *pgx.Conn) (string, error) {
	rows, _ := conn.Query(ctx, possibleHomesSQL, hidden.Pattern)
	names, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil || len(names) == 0 {
		return "", err
	}
	var identity, own string
	if err := conn.QueryRow(ctx, `SELECT (`+identitySQL+`), pg_catalog.current_database()`).Scan(&identity, &own); err != nil {
		return "", err
	}
	for _, name := range names {
		var lists bool
		err := inOther(ctx, conn, name, identity, func(_ string, other *pgx.Conn) error {
			return other.QueryRow(ctx, `SELECT EXISTS (SELECT FROM mtm.databases JOIN pg_catalog.pg_database ON oid = datoid WHERE datname = $1)`, own).Scan(&lists)
		})
		if err != nil || lists {
			return name, err
		}
	}
	return "", nil
}

// other is a database that may be replicated. Nobody can connect to it while a prepared order has locked it.
type other struct {
	Name   string
	Locked bool
}

const othersSQL = `SELECT datname::text, EXISTS (SELECT FROM pg_catalog.pg_locks
		WHERE pid IS NULL AND (classid, objid, mode) = (d.tableoid, d.oid, 'AccessExclusiveLock'))
	FROM pg_catalog.pg_database d WHERE (EXISTS (SELECT FROM mtm.databases) OR oid IN (TABLE mtm.additions)) AND datallowconn AND datconnlimit <> -2
		AND datname NOT IN (pg_catalog.current_database(), 'template1') AND datname !~ $1 ORDER BY 1`

// eachOther runs do in each of them. It calls locked instead for one that a prepared order has locked.
func eachOther(ctx context.Context, home *pgx.Conn, locked func(name string) error, do func(name string, conn *pgx.Conn) error) error {
	if is, err := isHome(ctx, home); err != nil || !is {
		return err
	}
	var identity string
	if err := home.QueryRow(ctx, identitySQL).Scan(&identity); err != nil {
		return err
	}
	rows, _ := home.Query(ctx, othersSQL, hidden.Pattern)
	all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[other])
	for _, o := range all {
		if o.Locked {
			err = locked(o.Name)
		} else {
			err = inOther(ctx, home, o.Name, identity, do)
		}
		if err != nil {
			return fmt.Errorf("database %q: %w", o.Name, err)
		}
	}
	return err
}

// refuseLocked is for the steps after the home's prepared transactions have ended.
func refuseLocked(string) error {
	return errors.New("a prepared transaction has locked it: see pg_prepared_xacts, and end that")
}

func inOther(ctx context.Context, home *pgx.Conn, name, identity string, do func(string, *pgx.Conn) error) error {
	cfg := home.Config()
	cfg.Database = name
	conn, err := pgx.ConnectConfig(ctx, cfg)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }()
	var installed bool // any role may own a schema of that name, with a view that runs its code
	err = conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_catalog.pg_class c JOIN pg_catalog.pg_roles r ON r.oid OPERATOR(pg_catalog.=) c.relowner
		WHERE c.oid OPERATOR(pg_catalog.=) pg_catalog.to_regclass('mtm.node') AND r.rolsuper)`).Scan(&installed)
	if err != nil || !installed {
		return err
	}
	var found string
	if err := conn.QueryRow(ctx, identitySQL).Scan(&found); err != nil || found != identity {
		return err
	}
	return do(name, conn)
}

// include adds the inventory of another database to that of its home.
func include(home *schema.Inventory, other schema.Inventory) {
	home.Others = append(home.Others, other.Database)
	home.Sequences += other.Sequences
	home.Identities += other.Identities
	for _, p := range other.Prepared {
		p.Database = other.Database
		home.Prepared = append(home.Prepared, p)
	}
	for _, name := range other.Dependents {
		home.Dependents = append(home.Dependents, fmt.Sprintf("%s in database %q", name, other.Database))
	}
}

// positionPrefix precedes the names of a database's sequences, among those of the home.
func positionPrefix(database string) string { return fmt.Sprintf("%q ", database) }

// positionsIn picks those of another database.
func positionsIn(all schema.Positions, database string) schema.Positions {
	some := schema.Positions{}
	for key, position := range all {
		if name, is := strings.CutPrefix(key, positionPrefix(database)); is {
			some[name] = position
		}
	}
	return some
}

// dropHidden drops what orders that were in progress have left.
func dropHidden(ctx context.Context, conn *pgx.Conn) error {
	if is, err := isHome(ctx, conn); err != nil || !is {
		return err
	}
	return hidden.DropAll(ctx, conn)
}
