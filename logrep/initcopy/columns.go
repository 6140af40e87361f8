package initcopy

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
)

// The order of a table's columns determines the meaning of INSERT without a column list, of SELECT * and of a row's text form. pg_dump keeps the
// order, except in a table that inherits: there the parents' columns come first, whenever they were added. So such a table is created with an
// extra first parent, which has all of the table's columns in the donor's order, and is dropped at once.

const columnsSQL = `coalesce((SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM pg_attribute
	WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped), '')`

// allColumns maps the quoted name of each table in the session's database to the comma-separated list of its quoted column names.
func allColumns(ctx context.Context, conn *pgx.Conn) (map[string]string, error) {
	all := map[string]string{}
	err := each(ctx, conn, `SELECT c.oid::regclass::text, `+columnsSQL+` FROM pg_class c WHERE relkind IN ('r', 'p', 'f') AND `+relations,
		func(rows pgx.Rows) error {
			var table, columns string
			err := rows.Scan(&table, &columns)
			all[table] = columns
			return err
		})
	return all, err
}

// readColumns records the column order of the tables to copy in d.Columns, so that the copy can reproduce it. It omits a table whose list of copied
// columns (Piece.Columns) already has all of them. It must run after readTables.
func readColumns(ctx context.Context, conn *pgx.Conn, d *Description) (err error) {
	d.Columns, err = allColumns(ctx, conn)
	for _, p := range d.Pieces {
		if d.Columns[p.Table] == p.Columns {
			delete(d.Columns, p.Table)
		}
	}
	return err
}

// A restored column inherits its parent's storage settings, and two parents must agree on those. So a table that inherits is created while all
// columns have the default storage settings. The statements in Description.Storage restore the columns' own settings afterwards.
const (
	ownStorage      = `attrelid = c.oid AND relkind IN ('r', 'f') AND t.oid = atttypid AND (attstorage <> typstorage OR attcompression <> '') AND ` + relations
	plainStorageSQL = `UPDATE pg_attribute SET attstorage = typstorage, attcompression = '' FROM pg_class c, pg_type t WHERE ` + ownStorage
)

// storageSQL returns the statements for Description.Storage, which restore the storage and compression settings of columns.
const storageSQL = `SELECT format('ALTER TABLE ONLY %s ALTER %I SET STORAGE %s' || CASE relkind WHEN 'r' THEN ', ALTER %2$I SET COMPRESSION %4$s' ELSE '' END,
		c.oid::regclass, attname, CASE attstorage WHEN 'p' THEN 'PLAIN' WHEN 'e' THEN 'EXTERNAL' WHEN 'm' THEN 'MAIN' ELSE 'EXTENDED' END,
		CASE attcompression WHEN 'p' THEN 'pglz' WHEN 'l' THEN 'lz4' ELSE 'DEFAULT' END)
	FROM pg_class c, pg_attribute, pg_type t WHERE EXISTS (SELECT FROM pg_class WHERE relhassubclass AND relkind IN ('r', 'f')) AND ` + ownStorage

func readStorage(ctx context.Context, conn *pgx.Conn, d *Description) (err error) {
	d.Storage, err = names(ctx, conn, storageSQL)
	return err
}

// columnOrders maps the canonical name of each table to its column names in the donor's order.
type columnOrders map[string][]string

// canonical quotes every part of a qualified name, so that names can be compared. Which parts need quotes depends on the server's version.
func canonical(name string) string { return ident(lex(name).names()...) }

func (d *Description) columnOrders() columnOrders {
	all := columnOrders{}
	for _, p := range d.Pieces {
		if p.First && !p.isLarge() {
			all[canonical(p.Table)] = lex(p.Columns).names()
		}
	}
	for table, columns := range d.Columns {
		all[canonical(table)] = lex(columns).names()
	}
	return all
}

const firstParent = contained + ".first_parent"

// firstParentSQL returns the statements that create a temporary first parent for the inheriting table %[1]s, with the columns %[2]s in the source
// node's order. A restored table has its parents' columns first, so it needs this parent to get that order.
//
// Parents must agree on how a column is stored and whether it is generated. Before PostgreSQL 16, a child cannot define a column that a parent
// generates. From 16 on, a child can generate only such a column.
const firstParentSQL = `SELECT format('CREATE TABLE ` + firstParent + ` (%%s); %%s',
	string_agg(format('%%I %%s', a.attname, format_type(a.atttypid, a.atttypmod))
		|| coalesce(' COLLATE ' || nullif(a.attcollation, 0)::regcollation, ''), ', ' ORDER BY w.n),
	string_agg(format('UPDATE pg_attribute SET attstorage = %%L, attgenerated = %%L, attndims = %%s WHERE attrelid = %%L::regclass AND attnum = %%s',
		coalesce(p.attstorage, a.attstorage),
		coalesce(p.attgenerated, CASE WHEN current_setting('server_version_num')::int >= 160000 THEN a.attgenerated ELSE '' END),
		a.attndims, '` + firstParent + `', w.n), '; '))
FROM unnest(%[2]s) WITH ORDINALITY w (name, n) JOIN pg_attribute a ON a.attrelid = %[1]s::regclass AND a.attname = w.name
LEFT JOIN LATERAL (SELECT attstorage, attgenerated FROM pg_inherits JOIN pg_attribute ON attrelid = inhparent AND attname = a.attname
	WHERE inhrelid = a.attrelid LIMIT 1) p ON true`

// restore runs after the dump entry o was created. If o has made a table that inherits, and its column order differs from the donor's, restore
// creates the table again with the donor's order.
func (orders columnOrders) restore(ctx context.Context, t *Target, conn *pgx.Conn, o object) error {
	inherits, kind := o.find(")", "INHERITS", "("), o.find("TABLE")
	if inherits < 0 {
		return nil
	}
	table := ident(o.name(kind+1), o.name(kind+3))
	literal := mtm.QuoteLiteral(table)
	var columns, parent string
	if err := conn.QueryRow(ctx, "SELECT "+columnsSQL+" FROM pg_class c WHERE oid = "+literal+"::regclass").Scan(&columns); err != nil {
		return err
	}
	have, want := lex(columns).names(), orders[table]
	if slices.Equal(have, want) {
		return nil
	}
	if len(have) != len(want) {
		return otherColumns(table, have, want)
	}
	if err := conn.QueryRow(ctx, fmt.Sprintf(firstParentSQL, literal, textArray(want))).Scan(&parent); err != nil {
		return err
	}
	remove := "DROP TABLE "
	if o.has(1, "FOREIGN") {
		remove = "DROP FOREIGN TABLE "
	}
	if err := run(ctx, conn, parent, remove+table); err != nil {
		return err
	}
	o.lexed = lex(o.insert(inherits+3, firstParent+", "))
	if err := t.create(ctx, conn, o, nil); err != nil {
		return err
	}
	return run(ctx, conn, "ALTER TABLE "+table+" NO INHERIT "+firstParent+"; DROP TABLE "+firstParent,
		// Renumber the parents in two steps, because inhseqno must be unique after each updated row.
		"UPDATE pg_inherits SET inhseqno = 1 - inhseqno WHERE inhrelid = "+literal+"::regclass; "+
			"UPDATE pg_inherits SET inhseqno = -inhseqno WHERE inhrelid = "+literal+"::regclass")
}

// check returns an error if a table's column order in the copy differs from the donor's. It compares only the columns that both sides have,
// since another version of an extension may have others.
func (orders columnOrders) check(ctx context.Context, conn *pgx.Conn) error {
	all, err := allColumns(ctx, conn)
	if err != nil {
		return err
	}
	shared := func(of, with []string) []string {
		return slices.DeleteFunc(slices.Clone(of), func(name string) bool { return !slices.Contains(with, name) })
	}
	for table, columns := range all {
		if have, want := lex(columns).names(), orders[canonical(table)]; !slices.Equal(shared(have, want), shared(want, have)) {
			return otherColumns(table, have, want)
		}
	}
	return nil
}

func otherColumns(table string, have, want []string) error {
	return fmt.Errorf("table %s has the columns (%s) in the copy, but (%s) on the donor: create it anew in the cluster, or the extension that it belongs to",
		table, strings.Join(have, ", "), strings.Join(want, ", "))
}
