package pgmonitor

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
)

// The versions of the rows that two costly looks read. To sum them up takes a small part of the time of those looks.
const (
	rolesVersionSQL = `SELECT concat_ws(' ', count(*), sum(hashtext(xmin::text || ctid::text)), pg_conf_load_time())
		FROM (SELECT xmin, ctid FROM pg_authid UNION ALL SELECT xmin, ctid FROM pg_auth_members UNION ALL SELECT xmin, ctid FROM pg_db_role_setting
			UNION ALL SELECT xmin, ctid FROM pg_database) versions`
	schemaVersionSQL = `SELECT concat_ws(' ', count(*), sum(hashtext(xmin::text || ctid::text))) FROM pg_depend
		WHERE refclassid = 'pg_namespace'::regclass AND refobjid = to_regnamespace('mtm')`
)

// rereadAfter bounds for how long a result is kept: the versions do not show all that it depends on, such as the system's collations.
const rereadAfter = 2 * time.Minute

// unchanged keeps the result of a look while the rows that it has read stay the same.
type unchanged[T any] struct {
	version string
	read    time.Time
	result  T
}

func (u *unchanged[T]) get(ctx context.Context, conn *pgx.Conn, versionSQL string, read func(context.Context, *pgx.Conn) (T, error)) (T, error) {
	var version string
	if err := conn.QueryRow(ctx, versionSQL).Scan(&version); err != nil || version == u.version && time.Since(u.read) < rereadAfter {
		return u.result, err
	}
	result, err := read(ctx, conn)
	if err == nil {
		*u = unchanged[T]{version, time.Now(), result}
	}
	return result, err
}
