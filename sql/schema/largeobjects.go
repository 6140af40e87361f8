package schema

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// KeepsLargeObjectsLocal is an SQL condition: schema mtm is that of a release which did not replicate large objects.
const KeepsLargeObjectsLocal = "pg_catalog.to_regprocedure('mtm.apply_large_objects(pg_catalog.jsonb)') IS NULL"

// LocalLargeObjects counts the large objects of a database whose schema mtm is such a one.
func LocalLargeObjects(ctx context.Context, conn *pgx.Conn) (n int64, err error) {
	if err := conn.QueryRow(ctx, "SELECT pg_catalog.count(*) FROM pg_catalog.pg_largeobject_metadata WHERE "+KeepsLargeObjectsLocal).Scan(&n); err != nil {
		return 0, fmt.Errorf("count large objects: %w", err)
	}
	return n, nil
}
