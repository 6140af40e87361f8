package engine

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
)

// missingSQL finds users' prepared transactions that PostgreSQL no longer holds, although the cluster has not committed or rolled them back.
const missingSQL = `SELECT p.gid FROM mtm.prepared p
	WHERE p.commits IS NULL AND NOT EXISTS (SELECT FROM pg_catalog.pg_prepared_xacts x WHERE x.gid OPERATOR(pg_catalog.=) p.gid)`

// Users detects users' prepared transactions that were ended on a direct connection. Only one goroutine may use it at a time.
type Users struct {
	Incident func(text string)
	reported []string
}

// Check warns the operator, once, of each user's prepared transaction that was committed or rolled back directly in PostgreSQL, bypassing mtmd, so
// that the other nodes still hold it.
func (u *Users) Check(ctx context.Context, conn *pgx.Conn) error {
	first, err := missing(ctx, conn)
	if err != nil || len(first) == 0 {
		return err
	}
	// Query twice to rule out a race: pg_prepared_xacts is newer than the query's snapshot, which may miss that the cluster has
	// just ended the transaction.
	again, err := missing(ctx, conn)
	if err != nil {
		return err
	}
	again = slices.DeleteFunc(again, func(name string) bool { return !slices.Contains(first, name) })
	for _, name := range again {
		if !slices.Contains(u.reported, name) {
			u.Incident(fmt.Sprintf("a user's prepared transaction, %s, was committed or rolled back on a direct connection: the other nodes still hold it", name))
		}
	}
	u.reported = again
	return nil
}

func missing(ctx context.Context, conn *pgx.Conn) ([]string, error) {
	rows, _ := conn.Query(ctx, missingSQL) // The error of Query is ignored, because CollectRows returns it too.
	return pgx.CollectRows(rows, pgx.RowTo[string])
}
