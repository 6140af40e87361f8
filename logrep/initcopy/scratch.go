package initcopy

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/internal/pg/hidden"
)

// This file has what a rehearsal needs beside the steps of a copy. Its server may be a running node, so it changes nothing that was there.

// Scratch is what a rehearsal makes on a server.
type Scratch struct {
	Database string            `json:"database"`
	Roles    map[string]uint32 `json:"roles,omitempty"` // with their OIDs: the node may get a replicated role of the same name
}

// Into returns a Target that fills the scratch database. Call CreateAnew on it instead of Create, and never Swap or Undo.
func (t *Target) Into(s Scratch) *Target {
	other := *t
	other.filling = s.Database
	return &other
}

// Directories returns the data directory of the server, and those of its WAL and its tablespaces.
func (t *Target) Directories(ctx context.Context) (dirs []string, err error) {
	err = t.elsewhere(ctx, func(conn *pgx.Conn) error {
		dirs, err = names(ctx, conn, `SELECT current_setting('data_directory') || unnest('{"",/pg_wal}'::text[])
			UNION SELECT dir FROM pg_tablespace, pg_tablespace_location(oid) dir WHERE starts_with(dir, '/')`)
		return err
	})
	return dirs, err
}

// BorrowRoles makes the roles that the server lacks. It calls note with them, added to s, before it commits.
func (t *Target) BorrowRoles(ctx context.Context, d Description, s Scratch, note func(Scratch) error) error {
	return t.elsewhere(ctx, func(conn *pgx.Conn) error {
		fresh, sql, err := t.freshRoles(ctx, conn, d)
		if err != nil || len(fresh) == 0 {
			return err
		}
		if err := run(ctx, conn, "BEGIN; "+strings.Join(sql, "; ")); err != nil {
			return err
		}
		if err := conn.QueryRow(ctx, "SELECT json_object_agg(rolname, oid::int8) FROM pg_authid WHERE rolname = ANY ("+textArray(fresh)+")").Scan(&s.Roles); err != nil {
			return err
		}
		if err := note(s); err != nil {
			return err
		}
		return run(ctx, conn, "COMMIT")
	})
}

// TryRoles runs the statements of AlignRoles, and rolls them back.
func (t *Target) TryRoles(ctx context.Context, d Description) error {
	if _, err := t.alignRoles(ctx, d, "ROLLBACK"); err != nil {
		return fmt.Errorf("synchronize roles: %w", err)
	}
	return nil
}

// Remove drops the database and the roles of s, as far as they exist.
func (t *Target) Remove(ctx context.Context, s Scratch) error {
	return t.elsewhere(ctx, func(conn *pgx.Conn) error {
		if err := hidden.Drop(ctx, conn, s.Database); err != nil {
			return err
		}
		for name, oid := range s.Roles {
			drop := fmt.Sprintf("BEGIN IF pg_get_userbyid(%d) = %s THEN DROP ROLE %s; END IF; END", oid, mtm.QuoteLiteral(name), ident(name))
			if err := run(ctx, conn, durable, "DO "+mtm.QuoteLiteral(drop)); err != nil {
				return err
			}
		}
		return nil
	})
}
