package initcopy

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
)

const evictEvery = 100 * time.Millisecond

// evicting keeps terminating the sessions of a database for as long as statement runs. Terminating them once beforehand is not enough while
// clients reconnect: only the statement's lock keeps new sessions out.
func (t *Target) evicting(ctx context.Context, database string, statement func() error) error {
	return t.elsewhere(ctx, func(conn *pgx.Conn) error {
		done := make(chan error, 1)
		go func() { done <- statement() }()
		for {
			// The error is ignored: if sessions remain, the statement fails by itself.
			_, _ = conn.Exec(ctx, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = "+mtm.QuoteLiteral(database))
			select {
			case err := <-done:
				return err
			case <-time.After(evictEvery):
			}
		}
	})
}
