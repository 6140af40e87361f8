package schema

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// UserObjectsFix is the advice that goes with what UserObjects finds.
const UserObjectsFix = `Move them to another schema, as described in docs/install.md under "User objects in schema mtm".`

// UserObjects names the objects of users in schema mtm, as "table mtm.orders", at most 1,000. The rows of such tables are not replicated,
// dumped or copied. It gives none where the schema is absent, or of a version that cannot tell.
func UserObjects(ctx context.Context, conn *pgx.Conn) (objects []string, err error) {
	var known bool
	err = conn.QueryRow(ctx, `SELECT pg_catalog.to_regprocedure('mtm.user_objects()') IS NOT NULL`).Scan(&known)
	if err == nil && known {
		err = conn.QueryRow(ctx, `SELECT ARRAY(SELECT o::text FROM mtm.user_objects() o ORDER BY 1 LIMIT $1)`, listLimit).Scan(&objects)
	}
	if err != nil {
		return nil, fmt.Errorf("list user objects in schema mtm: %w", err)
	}
	return objects, nil
}
