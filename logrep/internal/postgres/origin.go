package postgres

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/pg/pgpool"
	"mtm/logrep/internal/await"
)

func OriginPrefix(app string) string {
	if app == AppFinish {
		return "mtm_f"
	}
	return "mtm_w"
}

// SetOrigin makes conn write under the replication origin name, which it creates if needed, so that those writes are not replicated again. Only one
// session can use an origin at a time, so SetOrigin waits a while if the backend of a dead process still holds it.
func SetOrigin(ctx context.Context, conn *pgconn.PgConn, name string) error {
	const create = "SELECT pg_replication_origin_create($1) WHERE pg_replication_origin_oid($1) IS NULL"
	if _, err := Query(ctx, conn, create, name); err != nil && pgpool.SQLState(err) != "23505" {
		return fmt.Errorf("create replication origin %s: %w", name, err)
	}
	for n := 1; ; n++ {
		_, err := Query(ctx, conn, "SELECT pg_replication_origin_session_setup($1)", name)
		if err == nil {
			return nil
		}
		if !OriginTaken(err) || n > 8 {
			return fmt.Errorf("use replication origin %s: %w", name, err)
		}
		if err := await.Backoff(ctx, n); err != nil {
			return err
		}
	}
}

// NoOriginLeft reports whether SetOrigin has failed because PostgreSQL has no place for another replication origin.
func NoOriginLeft(err error) bool {
	code := pgpool.SQLState(err)
	return code == "53400" || code == "54000"
}

// OriginTaken reports whether SetOrigin has failed because another process keeps the origin.
func OriginTaken(err error) bool { return pgpool.SQLState(err) == "55006" }
