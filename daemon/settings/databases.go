package settings

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"mtm/admin"
	"mtm/internal/pg/hidden"
	"mtm/internal/pg/pgname"
	"mtm/internal/text/anybytes"
	"mtm/sql/schema"
)

// maxExcluded bounds the number of databases that are excluded.
const maxExcluded = 1000

// Excluded reports whether the operator has declared that database local.
func (c *Cluster) Excluded(database string) bool {
	return slices.Contains(c.Current().LocalDatabases(), database)
}

// Databases lists those of this node's server, but for template0 and template1.
func (c *Cluster) Databases(ctx context.Context) ([]admin.Database, error) {
	seen, err := c.read()
	if err != nil {
		return nil, err
	}
	return c.databasesUnder(ctx, seen)
}

func (c *Cluster) databasesUnder(ctx context.Context, seen schema.Settings) (all []admin.Database, err error) {
	ctx, cancel := context.WithTimeout(ctx, readLimit)
	defer cancel()
	c.mu.Lock()
	defer c.mu.Unlock()
	err = c.pg.Use(ctx, func(conn *pgx.Conn) (err error) {
		rows, _ := conn.Query(ctx, `SELECT datname::text,
				CASE WHEN datname = current_database() OR id IS NOT NULL THEN $2 WHEN datname = ANY ($1::text[]) THEN $3 ELSE $4 END, coalesce(id, 0)
			FROM pg_database LEFT JOIN mtm.databases ON datoid = oid
			WHERE (datname NOT IN ('template0', 'template1') OR datname = current_database()) AND datname !~ $5 ORDER BY 1`,
			seen.LocalDatabases(), admin.Replicated, admin.Excluded, admin.Unreplicated, hidden.Pattern)
		all, err = pgx.CollectRows(rows, pgx.RowToStructByPos[admin.Database])
		return err
	})
	return all, err
}

// Exclude declares a database local on all nodes, or takes that back. It need not exist yet.
func (c *Cluster) Exclude(ctx context.Context, e admin.Exclusion) error {
	seen, err := c.read()
	if err != nil {
		return err
	}
	all, err := c.databasesUnder(ctx, seen)
	names := slices.DeleteFunc(seen.LocalDatabases(), func(name string) bool { return name == e.Name })
	switch {
	case err != nil:
		return err
	case e.Name == "" || len(e.Name) > pgname.MaxBytes:
		return fmt.Errorf("the name of a database has 1 to %d bytes", pgname.MaxBytes)
	case slices.ContainsFunc(all, func(d admin.Database) bool { return d.Name == e.Name && d.State == admin.Replicated }):
		return errors.New("that database is replicated: to end its replication, drop it, or run mtmctl uninstall")
	case !e.Undo && len(names) >= maxExcluded:
		return fmt.Errorf("%d databases are excluded already: take one back with --undo", maxExcluded)
	case e.DryRun:
		return nil
	case !e.Undo:
		names = append(names, e.Name)
	}
	value, err := anybytes.Marshal(append([]string{}, names...))
	if err != nil {
		return err
	}
	return c.Change(ctx, seen, schema.SettingLocalDatabases, string(value))
}
