// Package unlogged finds the unlogged tables whose rows are not replicated although nobody has made them local.
//
// With many writers, schema mtm makes each new unlogged table logged. Such tables therefore date from release 0.7.0 or earlier, or from a time when
// their database had one writer.
package unlogged

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// RouteSQL is the value of mtm.route for the whole of the current database, or NULL if the cluster's applies. A role's setting does not count.
const RouteSQL = `(SELECT lower(option_value) FROM pg_db_role_setting, pg_options_to_table(setconfig)
	WHERE setrole = 0 AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database())) AND lower(option_name) = 'mtm.route'
	ORDER BY setdatabase DESC LIMIT 1)`

// TableSQL is the condition that row c of pg_class is such a table.
const TableSQL = `c.relkind = 'r' AND c.relpersistence = 'u' AND c.relnamespace <> 'mtm'::regnamespace
	AND c.oid NOT IN (SELECT relid::oid FROM mtm.local_tables)`

// Remedy tells what to do about such tables.
const Remedy = "Run ALTER TABLE ... SET LOGGED for each, or mtm.make_table_local to keep each node's own rows."

// Found describes one database.
type Found struct {
	Route  string   // as RouteSQL gives it; empty: the cluster's applies
	Tables []string // the first 20, quoted and with their schemas
}

const findSQL = `SELECT coalesce(` + RouteSQL + `, ''), ARRAY(SELECT format('%s.%I', c.relnamespace::regnamespace, c.relname)
	FROM pg_class c WHERE ` + TableSQL + ` ORDER BY 1 LIMIT 20)`

// Find reads the catalogs of a replicated database. It locks no table of a user's.
func Find(ctx context.Context, conn *pgx.Conn) (f Found, err error) {
	if err := conn.QueryRow(ctx, findSQL).Scan(&f.Route, &f.Tables); err != nil {
		return f, fmt.Errorf("list the unlogged tables: %w", err)
	}
	return f, nil
}
