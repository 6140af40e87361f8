package initcopy

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm"
	"mtm/internal/base/hidden"
)

// A database beside the home is filled under a hidden name, and replaces nothing before its node says so.

// Properties are what CREATE DATABASE decides.
type Properties struct {
	Locale
	Template        bool
	ConnectionLimit int
}

// Properties reads those of the source.
func (s *Source) Properties(ctx context.Context) (p Properties, err error) {
	err = s.view.QueryRow(ctx, `SELECT pg_encoding_to_char(encoding)::text, CASE datlocprovider WHEN 'c' THEN 'libc' WHEN 'i' THEN 'icu' ELSE 'builtin' END,
			datcollate, datctype, coalesce(to_jsonb(d) ->> 'datlocale', to_jsonb(d) ->> 'daticulocale', ''), datistemplate, datconnlimit
		FROM pg_database d WHERE datname = current_database()`).Scan(&p.Encoding, &p.Provider, &p.Collate, &p.Ctype, &p.Locale.Locale, &p.Template, &p.ConnectionLimit)
	return p, err
}

// Beside is the Target that fills a database of that hidden name. Its CreateAnew takes the place of Create, and nothing is swapped.
func (t *Target) Beside(name string) *Target {
	other := *t
	other.filling, other.maintenance = name, t.database
	return &other
}

// CreateAnew makes the database that is filled, in place of an earlier one.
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

// Other is a replicated database beside the home.
type Other struct {
	ID   mtm.DatabaseID
	Name string
}

// VisitOthers runs f in each that the session's database lists, unless it is half dropped.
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

// discardOthers destroys those that the session's database lists. Each gets a hidden name first, so that an interrupted drop is completed.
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

// In are the positions of one database, of those that have a PositionKey.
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

// PositionKey lets the Positions of several databases share a map.
func PositionKey(id mtm.DatabaseID, sequence string) string {
	if id == mtm.HomeDatabase {
		return sequence
	}
	return fmt.Sprintf("%d %s", id, sequence)
}
