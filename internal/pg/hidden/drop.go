package hidden

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
)

// Drop drops the database of that name if it is there, also a template or one with sessions.
func Drop(ctx context.Context, conn *pgx.Conn, name string) error {
	var template bool
	err := conn.QueryRow(ctx, `SELECT datistemplate FROM pg_catalog.pg_database WHERE datname = $1`, name).Scan(&template)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	}
	quoted := pgx.Identifier{name}.Sanitize()
	if err == nil && template {
		_, err = conn.Exec(ctx, "ALTER DATABASE "+quoted+" IS_TEMPLATE false")
	}
	if err == nil {
		_, err = conn.Exec(ctx, "DROP DATABASE IF EXISTS "+quoted+" WITH (FORCE)")
	}
	return err
}

// DropAll drops every hidden database. No order may need one.
func DropAll(ctx context.Context, conn *pgx.Conn) error {
	var names []string
	err := conn.QueryRow(ctx, `SELECT ARRAY(SELECT datname::text FROM pg_catalog.pg_database WHERE datname ~ $1)`, Pattern).Scan(&names)
	for _, name := range names {
		if err == nil {
			err = Drop(ctx, conn, name)
		}
	}
	return err
}
