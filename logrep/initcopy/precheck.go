package initcopy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
)

// This file checks in advance, without changing anything, whether copying a database to a new node would fail.

// Needs lists the extensions and collations that a database requires of its server's installation, and that a copy cannot bring along.
type Needs struct {
	Extensions []string `json:"extensions"`
	Collations []string `json:"collations"` // the collations in use that initdb imported from the operating system
}

// ReadNeeds reads which extensions and system collations the database of dsn uses.
func ReadNeeds(ctx context.Context, dsn string) (n Needs, err error) {
	err = session(ctx, dsn, "", func(conn *pgx.Conn) error {
		return conn.QueryRow(ctx, `SELECT ARRAY(SELECT extname::text FROM pg_extension ORDER BY 1),
			ARRAY(SELECT DISTINCT collname::text FROM pg_depend JOIN pg_collation c ON c.oid = refobjid
				WHERE refclassid = 'pg_collation'::regclass AND collnamespace = 'pg_catalog'::regnamespace AND c.oid < 16384 ORDER BY 1)`,
		).Scan(&n.Extensions, &n.Collations)
	})
	return n, err
}

// Missing returns the items of n that the server of dsn lacks, in a form such as "extension postgis".
func (n Needs) Missing(ctx context.Context, dsn string) (missing []string, err error) {
	err = session(ctx, dsn, "", func(conn *pgx.Conn) error {
		missing, err = names(ctx, conn, `SELECT 'extension ' || quote_ident(wanted) FROM unnest(`+textArray(n.Extensions)+`) wanted
				WHERE wanted NOT IN (SELECT name FROM pg_available_extensions)
			UNION ALL SELECT 'collation ' || quote_ident(wanted) FROM unnest(`+textArray(n.Collations)+`) wanted
				WHERE wanted NOT IN (SELECT collname FROM pg_collation)`)
		return err
	})
	return missing, err
}

func textArray(values []string) string {
	quoted := make([]string, len(values))
	for i, v := range values {
		quoted[i] = mtm.QuoteLiteral(v)
	}
	return "ARRAY[" + strings.Join(quoted, ", ") + "]::text[]"
}

// TryDump runs pg_dump on the database of dsn as a copy would, but for no schema, so that it locks no table.
func TryDump(ctx context.Context, dsn string) error {
	s := &Source{dsn: dsn}
	err := session(ctx, dsn, "", func(conn *pgx.Conn) error { return s.findPgDump(ctx, conn) })
	if err != nil {
		return err
	}
	return s.dump(ctx, io.Discard, "--exclude-schema", "*")
}

// TryLogins checks that the credentials of dsn allow the other logins needed to copy a database from another node to this server: to a maintenance
// database such as template1, and to the new database that will receive the data.
func TryLogins(ctx context.Context, dsn string) error {
	_, err := NewTarget(ctx, dsn)
	if err != nil {
		return err
	}
	err = session(ctx, dsn, filling, func(*pgx.Conn) error { return nil })
	// The database does not exist yet, but PostgreSQL reports that only after successful authentication.
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Code == "3D000" {
		return nil
	}
	return err
}

// NamesTaken returns the existing databases on the server of dsn that have one of the names which a Target uses during a copy.
func NamesTaken(ctx context.Context, dsn string) (taken []string, err error) {
	err = session(ctx, dsn, "", func(conn *pgx.Conn) error {
		taken, err = names(ctx, conn, "SELECT datname::text FROM pg_database WHERE datname = ANY ("+textArray([]string{filling, before})+") ORDER BY 1")
		return err
	})
	return taken, err
}

// findMaintenance chooses the database from which the others are created, renamed and dropped: template1, or postgres if that login fails.
func (t *Target) findMaintenance(ctx context.Context) error {
	var failed error
	for _, t.maintenance = range slices.DeleteFunc([]string{"template1", "postgres"}, func(name string) bool { return name == t.database }) {
		err := t.elsewhere(ctx, func(conn *pgx.Conn) error {
			return conn.QueryRow(ctx, "SELECT current_setting('server_version_num')::int").Scan(&t.version)
		})
		if err == nil {
			return nil
		}
		if failed == nil {
			failed = fmt.Errorf("connect to database %s: %w", t.maintenance, err)
		}
	}
	return failed
}

// session runs f in a new session on the given database, or on the database of dsn if the name is empty.
func session(ctx context.Context, dsn, database string, f func(*pgx.Conn) error) error {
	conn, err := connect(ctx, dsn, database)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
	return f(conn)
}
