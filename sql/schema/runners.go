package schema

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// SweepRunners removes the runners (runners.sql) of dropped roles. DROP ROLE does not see them, and would leave pg_proc with an owner
// that does not exist. conn must be a superuser's, and outside a transaction. It writes only if there is such a runner.
func SweepRunners(ctx context.Context, conn *pgx.Conn) error {
	var stale bool
	err := conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_proc WHERE proname LIKE 'run as %' AND pronamespace = to_regnamespace('mtm')
		AND proowner NOT IN (SELECT oid FROM pg_authid))`).Scan(&stale)
	if err == nil && stale {
		_, err = conn.Exec(ctx, "SELECT mtm.make_runner(0)") // of no role, so it only removes
	}
	return err
}
