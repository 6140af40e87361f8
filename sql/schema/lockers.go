package schema

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// endLockHolders ends the sessions that keep mtm's tables locked against writers. It takes up to two seconds if there are any, and does
// nothing before Upgrade has made its function.
func endLockHolders(ctx context.Context, conn *pgx.Conn) error {
	_, err := conn.Exec(ctx, `SELECT mtm.end_lock_holders()`)
	var pg *pgconn.PgError
	if err == nil || errors.As(err, &pg) && pg.Code == "42883" {
		return nil
	}
	return fmt.Errorf("look for sessions that lock the tables of schema mtm: %w", err)
}

// workForMtm marks the transaction as mtm's own, which mtm.end_lock_holders then spares: see mtm.works_for_mtm.
const workForMtm = `DO 'BEGIN IF to_regclass(''mtm.said'') IS NOT NULL THEN LOCK TABLE mtm.said IN ROW SHARE MODE; END IF; END'`
