// Package lockholders ends the sessions that keep the tables of schema mtm locked against writers.
package lockholders

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/internal/pg/pgpool"
)

// Lasting is the age for a caller that looks every second.
const Lasting = time.Second / 2

// End takes up to two seconds if there are such sessions. It does nothing before the schema's upgrade has made its function, or while no
// transaction is as old as age.
func End(ctx context.Context, conn *pgx.Conn, age time.Duration) error {
	_, err := conn.Exec(ctx, `SELECT mtm.end_lock_holders() WHERE EXISTS (SELECT FROM pg_stat_get_activity(NULL)
		WHERE xact_start <= now() - $1::interval OR state = 'disabled')`, age)
	if err == nil || pgpool.SQLState(err) == "42883" {
		return nil
	}
	return fmt.Errorf("look for sessions that lock the tables of schema mtm: %w", err)
}
