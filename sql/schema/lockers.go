package schema

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// endLockHolders ends the sessions that keep mtm's tables locked against writers. It takes up to two seconds if there are any, and does
// nothing before Upgrade has made its function, or while no transaction is as old as age.
func endLockHolders(ctx context.Context, conn *pgx.Conn, age time.Duration) error {
	_, err := conn.Exec(ctx, `SELECT mtm.end_lock_holders() WHERE EXISTS (SELECT FROM pg_stat_get_activity(NULL)
		WHERE xact_start <= now() - $1::interval OR state = 'disabled')`, age)
	var pg *pgconn.PgError
	if err == nil || errors.As(err, &pg) && pg.Code == "42883" {
		return nil
	}
	return fmt.Errorf("look for sessions that lock the tables of schema mtm: %w", err)
}

// workForMtm marks the transaction as mtm's own, which mtm.end_lock_holders then spares: see mtm.works_for_mtm.
const workForMtm = `DO 'BEGIN IF to_regclass(''mtm.said'') IS NOT NULL THEN LOCK TABLE mtm.said IN ROW SHARE MODE; END IF; END'`
