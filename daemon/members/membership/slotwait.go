package membership

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/logrep/slots"
	"mtm/sql/schema"
)

// PostgreSQL makes a slot only when all transactions that have written are over, in any database of the server.

const slotLimit = time.Minute

// slotBlockersSQL lists those of other databases that are prepared, and all that have been open for $1.
const slotBlockersSQL = `SELECT ARRAY(SELECT format('prepared transaction %L in database %I', gid, database) FROM pg_catalog.pg_prepared_xacts
		WHERE database <> pg_catalog.current_database()
	UNION ALL SELECT format('process %s in database %I', pid, datname) FROM pg_catalog.pg_stat_activity
		WHERE backend_xid IS NOT NULL AND xact_start < pg_catalog.now() - $1::interval ORDER BY 1)`

const slotBlockersFix = "End them: the replication slot cannot be created before."

func slotBlockers(ctx context.Context, conn *pgx.Conn) (schema.CheckResult, error) {
	var found []string
	err := conn.QueryRow(ctx, slotBlockersSQL, slotLimit/2).Scan(&found)
	c := schema.CheckResult{Name: "long_transactions", OK: len(found) == 0, Severity: schema.Warning, Detail: schema.ListNames(found)}
	if !c.OK {
		c.Fix = slotBlockersFix
	}
	return c, err
}

// createSlot names what it has waited for, if it gives up.
func (mgr *Manager) createSlot(ctx context.Context, conn *pgx.Conn) error {
	limited, cancel := context.WithTimeout(ctx, slotLimit)
	defer cancel()
	_, err := slots.CreateSlot(limited, mgr.cfg.Logrep())
	if err == nil || !errors.Is(limited.Err(), context.DeadlineExceeded) {
		return err
	}
	if c, unknown := slotBlockers(ctx, conn); unknown == nil && !c.OK {
		return fmt.Errorf("waited %v for %s. %s", slotLimit, c.Detail, c.Fix)
	}
	return err
}
