package initcopy

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/internal/pg/hidden"
)

// When a node copies a replicated database other than the main (home) database from another node, it loads the data into a database with a temporary,
// hidden name. This package does not rename the result: the caller gives it its real name once the copy is complete.

// Properties holds the options of a database that CREATE DATABASE sets.
type Properties struct {
	Locale
	Template        bool
	ConnectionLimit int
}

// Properties reads the options of the source's database.
func (s *Source) Properties(ctx context.Context) (p Properties, err error) {
	err = s.view.QueryRow(ctx, `SELECT pg_encoding_to_char(encoding)::text, CASE datlocprovider WHEN 'c' THEN 'libc' WHEN 'i' THEN 'icu' ELSE 'builtin' END,
			datcollate, datctype, coalesce(to_jsonb(d) ->> 'datlocale', to_jsonb(d) ->> 'daticulocale', ''), datistemplate, datconnlimit
		FROM pg_database d WHERE datname = current_database()`).Scan(&p.Encoding, &p.Provider, &p.Collate, &p.Ctype, &p.Locale.Locale, &p.Template, &p.ConnectionLimit)
	return p, err
}

// Beside returns a Target that loads another of the source node's replicated databases into this server, under the given temporary name. Call
// CreateAnew on it instead of Create. Do not call Swap, which is how the main database's copy replaces the old one: the result keeps its temporary
// name.
func (t *Target) Beside(name string) *Target {
	other := *t
	other.filling, other.maintenance = name, t.database
	return &other
}

// CreateAnew creates the database that is to be filled, after dropping any earlier one of the same name.
func (t *Target) CreateAnew(ctx context.Context, d Description, p Properties) error {
	return t.elsewhere(ctx, func(conn *pgx.Conn) error {
		if err := hidden.Drop(ctx, conn, t.filling); err != nil {
			return err
		}
		sql := fmt.Sprintf("%s IS_TEMPLATE %t CONNECTION LIMIT %d", p.createSQL(t.filling), p.Template, p.ConnectionLimit)
		if err := run(ctx, conn, sql); err != nil {
			return err
		}
		return t.setPath(ctx, conn, d)
	})
}

// Other identifies a replicated database other than the main (home) one, in which mtm keeps the cluster's own state.
type Other struct {
	ID   mtm.DatabaseID
	Name string
}

// VisitOthers runs f in a session on each other replicated database that the home database lists, except those whose drop was interrupted.
func (t *Target) VisitOthers(ctx context.Context, home *pgx.Conn, f func(Other, *pgx.Conn) error) error {
	all, err := othersOf(ctx, home)
	for _, o := range all {
		if err == nil {
			err = session(ctx, t.dsn, o.Name, func(conn *pgx.Conn) error { return f(o, conn) })
		}
	}
	return err
}

func othersOf(ctx context.Context, home *pgx.Conn) ([]Other, error) {
	var there bool
	if err := home.QueryRow(ctx, "SELECT to_regclass('mtm.databases') IS NOT NULL").Scan(&there); err != nil || !there {
		return nil, err
	}
	rows, _ := home.Query(ctx, "SELECT id, datname::text FROM mtm.databases JOIN pg_database ON oid = datoid WHERE datconnlimit <> -2 ORDER BY 2")
	return pgx.CollectRows(rows, pgx.RowToStructByPos[Other])
}

// discardOthers destroys the other replicated databases that the home database lists. Each is first renamed to a hidden name, so that an
// interrupted drop is completed later.
func (t *Target) discardOthers(ctx context.Context, home *pgx.Conn, last func(mtm.DatabaseID, *pgx.Conn) error) error {
	all, err := othersOf(ctx, home)
	if err != nil {
		return err
	}
	for _, o := range all {
		gone := hidden.Database(hidden.Gone, o.ID)
		if o.Name == gone {
			continue
		}
		err := session(ctx, t.dsn, o.Name, func(conn *pgx.Conn) error {
			if err := vacate(ctx, conn); err != nil {
				return err
			}
			return last(o.ID, conn)
		})
		if err == nil {
			err = t.alone(ctx, home, o.Name, rename(o.Name, gone))
		}
		if err != nil {
			return fmt.Errorf("database %q: %w", o.Name, err)
		}
	}
	return hidden.DropAll(ctx, home)
}

// In returns the last values of the sequences of database id, by name. p holds those of several databases, under keys from PositionKey.
func (p Positions) In(id mtm.DatabaseID) Positions {
	if id == mtm.HomeDatabase {
		return p
	}
	some := Positions{}
	for key, last := range p {
		if name, is := strings.CutPrefix(key, PositionKey(id, "")); is {
			some[name] = last
		}
	}
	return some
}

// PositionKey returns the key for a sequence of database id, so that the Positions of several databases can share a map.
func PositionKey(id mtm.DatabaseID, sequence string) string {
	if id == mtm.HomeDatabase {
		return sequence
	}
	return fmt.Sprintf("%d %s", id, sequence)
}
