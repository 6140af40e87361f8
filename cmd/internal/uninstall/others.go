package uninstall

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/sql/schema"
)

// Each step is done in the other replicated databases first, and in their home last, so that it can be repeated. They are found by their
// own schema mtm: after a restore from a dump, the OIDs that the home lists mean nothing.

// identitySQL tells which node of which cluster a database is.
const identitySQL = `SELECT pg_catalog.concat(id, ' ', cluster) FROM mtm.node`

// eachOther runs do in each of them.
func eachOther(ctx context.Context, home *pgx.Conn, do func(name string, conn *pgx.Conn) error) error {
	var lists bool
	if err := home.QueryRow(ctx, `SELECT pg_catalog.to_regclass('mtm.databases') IS NOT NULL`).Scan(&lists); err != nil || !lists {
		return err
	}
	var identity string
	var names []string
	err := home.QueryRow(ctx, `SELECT (`+identitySQL+`), ARRAY(SELECT datname::text FROM pg_catalog.pg_database WHERE EXISTS (SELECT FROM mtm.databases)
		AND datallowconn AND datconnlimit <> -2 AND datname NOT IN (pg_catalog.current_database(), 'template1') ORDER BY 1)`).Scan(&identity, &names)
	for _, name := range names {
		if err := inOther(ctx, home, name, identity, do); err != nil {
			return fmt.Errorf("database %q: %w", name, err)
		}
	}
	return err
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
	home.Prepared = append(home.Prepared, other.Prepared...)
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
