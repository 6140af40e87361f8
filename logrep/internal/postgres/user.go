package postgres

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm"
	"mtm/logrep/internal/catalog"
)

// HasUserTable reports whether mtm.prepared is there.
func HasUserTable(ctx context.Context, conn *pgconn.PgConn) (bool, error) {
	rows, err := Query(ctx, conn, "SELECT 1 WHERE pg_catalog.to_regclass('mtm.prepared') IS NOT NULL")
	return len(rows) == 1, err
}

// CarryOut ends what was ordered to end, and forgets it.
func CarryOut(ctx context.Context, conn *pgconn.PgConn, catalog *catalog.Catalog) error {
	rows, err := Query(ctx, conn, "SELECT gid, commits FROM mtm.prepared WHERE commits IS NOT NULL")
	for _, row := range rows {
		if err == nil {
			ended := catalog.Ending()
			err = EndUser(ctx, conn, string(row[0]), string(row[1]) == "t")
			ended()
		}
		if err == nil {
			_, err = Query(ctx, conn, "DELETE FROM mtm.prepared WHERE gid = $1 AND commits IS NOT NULL", string(row[0]))
		}
	}
	if err != nil {
		return fmt.Errorf("finish users' prepared transactions: %w", err)
	}
	return nil
}

// EndUser ends one. What is not there was ended before.
func EndUser(ctx context.Context, conn *pgconn.PgConn, gid string, commit bool) error {
	verb := "ROLLBACK PREPARED "
	if commit {
		verb = "COMMIT PREPARED "
	}
	if err := Run(ctx, conn, verb+mtm.QuoteLiteral(gid)); err != nil && SQLState(err) != "42704" {
		return err
	}
	return nil
}
