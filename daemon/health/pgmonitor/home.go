package pgmonitor

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"mtm/daemon/store"
)

const homeSQL = `SELECT oid, datname::text, to_regnamespace('mtm') IS NOT NULL, coalesce((SELECT datname::text FROM pg_database WHERE oid = $1), '')
	FROM pg_database WHERE datname = current_database()`

// checkHome gives the OID of conn's database. Every replicated database has a schema mtm, but only the home may get the home's changes.
func (mon *Monitor) checkHome(ctx context.Context, conn *pgx.Conn, cluster *store.Cluster) (oid uint32, err error) {
	var name, home string
	var installed bool
	switch err := conn.QueryRow(ctx, homeSQL, cluster.Home).Scan(&oid, &name, &installed, &home); {
	case err != nil || !installed || cluster.Home == 0 || cluster.Home == oid:
		return oid, err
	case home != "":
		return oid, &goneBackError{fmt.Errorf("it names database %q, but the journal in %s belongs to %q: name that one", name, mon.cfg.DataDir, home)}
	}
	return oid, &goneBackError{fmt.Errorf("database %q was made anew since the journal in %s began; for a fresh copy, %s", name, mon.cfg.DataDir, store.AddAnew)}
}
