package postgres

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/logrep/nodestate"
)

// HasUserTable reports whether the table mtm.prepared, which lists users' own prepared transactions, exists in conn's database.
func HasUserTable(ctx context.Context, conn *pgconn.PgConn) (bool, error) {
	rows, err := Query(ctx, conn, "SELECT 1 WHERE pg_catalog.to_regclass('mtm.prepared') IS NOT NULL")
	return len(rows) == 1, err
}

// CarryOut commits or rolls back each user's prepared transaction for which mtm.prepared records a decision, and then deletes its row there.
func CarryOut(ctx context.Context, conn *pgconn.PgConn, catalog *nodestate.Catalog) error {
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

// EndUser runs COMMIT PREPARED or ROLLBACK PREPARED for gid. A missing transaction is no error, because it must have been ended before.
func EndUser(ctx context.Context, conn *pgconn.PgConn, gid string, commit bool) error {
	verb := "ROLLBACK PREPARED "
	if commit {
		verb = "COMMIT PREPARED "
	}
	if err := Run(ctx, conn, verb+mtm.QuoteLiteral(gid)); err != nil && pgpool.SQLState(err) != "42704" {
		return err
	}
	return nil
}
