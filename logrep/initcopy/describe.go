package initcopy

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"mtm/internal/pg/globals"
)

// Description is what a snapshot holds, but for the schema and the rows. Names are quoted, and have their schema.
type Description struct {
	Version   int // server_version_num of the source
	Roles     []Role
	Members   []Member
	Settings  []Setting
	Owner     string // role that owns the database
	Grants    []Grant
	Granted   bool // Grants replace what a new database has
	Pieces    []Piece
	Sequences []Sequence
	Bytes     int64 // of all tables, about

	Comment         string // on the database
	Extensions      []Extension
	ForAllRoles     []string          // SET name TO value
	RoleComments    map[string]string // by Role.Name
	ParameterGrants []ParameterGrant
	ConnectionLimit *int              // of the database
	Columns         map[string]string // all of a table, in order, unless a Piece has the same
	Storage         []string          // statements that say how columns are stored, if any table inherits
	Indexes         []Index
	NotNulls        []NotNull      `json:",omitempty"`
	Nullable        []NotNull      `json:",omitempty"` // columns that lack the NOT NULL of a parent; they have no Name
	Placements      []Placement    `json:",omitempty"`
	Shells          []Shell        `json:",omitempty"`
	ByGrantor       []globals.Fact `json:",omitempty"` // the memberships and privileges above, and those on tablespaces, once for each grantor
	Delegated       []string       `json:",omitempty"` // statements that restore the ACLs in which not only the owner has granted
	FreeOfOIDs      bool           // no definition depends on OIDs; the caller of Describe may say so
}

// Role is a role of the server.
type Role struct {
	Name string // not quoted
	SQL  string // CREATE ROLE …
}

// Member is a membership in a role, by names that are not quoted.
type Member struct {
	Role, Member string
	Admin        bool
	Inherit, Set *bool // from PostgreSQL 16 on
}

// Setting is a setting of a role (Database false), of the database (Role empty) or of a role in the database.
type Setting struct {
	Role     string // not quoted
	Database bool
	SQL      string // SET name TO value
}

// Grant is a privilege on the database.
type Grant struct {
	Privilege string
	To        string // quoted, or PUBLIC
	Option    bool
}

// ParameterGrant is a privilege from GRANT … ON PARAMETER.
type ParameterGrant struct {
	Parameter string // the name of the configuration parameter, without SQL quoting
	Grant
}

// Piece is a part of a table that is copied at once, or the whole of it.
type Piece struct {
	Table   string
	Columns string  // quoted, separated; generated ones are left out
	From    int64   // page
	To      int64   // page behind; 0: to the end
	Bytes   int64   // about
	First   bool    // of its table
	Of      int     // pieces that its table has
	Only    []int32 // rows of these buckets only; nil: all
	Filled  bool    // CREATE EXTENSION may have put rows there
	View    bool    // a materialized view

	Generated string `json:",omitempty"` // the stored generated columns, like Columns
	Values    string `json:",omitempty"` // the select list that gives Columns and Generated, unless that is their names
}

// WithoutRows leaves the rows of these tables out.
func (d *Description) WithoutRows(tables []string) {
	d.Pieces = slices.DeleteFunc(d.Pieces, func(p Piece) bool {
		left := slices.Contains(tables, p.Table)
		if left {
			d.Bytes -= p.Bytes
			if d.Columns != nil {
				d.Columns[p.Table] = cmp.Or(d.Columns[p.Table], p.Columns)
			}
		}
		return left
	})
}

// Sequence is where a sequence stands.
type Sequence struct {
	Name   string
	Last   int64
	Called bool
	Shape  string // its parameters, as ALTER SEQUENCE takes them
	Column string // what counts by it: "table.column", quoted; may be empty
	Table  string
	Up     bool
	Type   string `json:",omitempty"` // if it is not that of its identity column
}

// piecePages is how much of a table is copied at once: 128 MiB.
const piecePages = 16384

// describe reads everything by a session with the snapshot and an empty search_path.
func describe(ctx context.Context, conn *pgx.Conn) (d Description, err error) {
	steps := []func(context.Context, *pgx.Conn, *Description) error{
		readGlobals, readGrantors, readExtensions, readTables, readColumns, readStorage, readValues, readSequences, readAmendments,
	}
	for _, step := range steps {
		if err := step(ctx, conn, &d); err != nil {
			return d, fmt.Errorf("describe the database: %w", err)
		}
	}
	return d, nil
}

// relations is the condition that c is a relation of the user, in a schema of his.
const relations = `c.oid >= 16384 AND c.relnamespace NOT IN (SELECT oid FROM pg_namespace
	WHERE nspname IN ('pg_catalog', 'information_schema', 'mtm') OR nspname ~ '^pg_(toast|temp)')`

const tablesSQL = `SELECT c.oid::regclass::text, c.relkind = 'm', EXISTS (SELECT FROM pg_depend d WHERE d.classid = 'pg_class'::regclass
		AND d.objid = c.oid AND d.deptype = 'e'),
	coalesce((SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM pg_attribute a
		WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''), ''),
	coalesce(pg_relation_size(c.oid), 0), coalesce(pg_table_size(c.oid), 0)
FROM pg_class c WHERE (c.relkind = 'r' OR c.relkind = 'm' AND c.relispopulated) AND c.relpersistence = 'p' AND ` + relations + `
UNION ALL ` + largeTablesSQL + `
ORDER BY 6 DESC`

func readTables(ctx context.Context, conn *pgx.Conn, d *Description) error {
	return each(ctx, conn, tablesSQL, func(rows pgx.Rows) error {
		var p Piece
		var heap, all int64
		if err := rows.Scan(&p.Table, &p.View, &p.Filled, &p.Columns, &heap, &all); err != nil {
			return err
		}
		d.Bytes += all
		pages := heap / 8192
		p.Of = int(max(1, (pages+piecePages-1)/piecePages))
		for from := int64(0); from == 0 || from < pages; from += piecePages {
			p.From, p.To, p.First = from, from+piecePages, from == 0
			p.Bytes = all
			if pages > piecePages {
				p.Bytes = int64(float64(all) * float64(min(piecePages, pages-from)) / float64(pages))
			}
			if p.To >= pages {
				p.To = 0
			}
			d.Pieces = append(d.Pieces, p)
		}
		return nil
	})
}

func readSequences(ctx context.Context, conn *pgx.Conn, d *Description) error {
	err := each(ctx, conn, `SELECT c.oid::regclass::text, coalesce(t.oid::regclass::text, ''), coalesce(quote_ident(a.attname), ''), s.seqincrement > 0,
			format('INCREMENT BY %s MINVALUE %s MAXVALUE %s START WITH %s RESTART CACHE %s', seqincrement, seqmin, seqmax, seqstart, seqcache),
			CASE WHEN d.deptype = 'i' AND seqtypid <> a.atttypid THEN seqtypid::regtype::text ELSE '' END
		FROM pg_class c JOIN pg_sequence s ON s.seqrelid = c.oid
		LEFT JOIN pg_depend d ON d.classid = 'pg_class'::regclass AND d.objid = c.oid AND d.objsubid = 0
			AND d.refclassid = 'pg_class'::regclass AND d.refobjsubid > 0 AND d.deptype IN ('a', 'i')
		LEFT JOIN pg_class t ON t.oid = d.refobjid
		LEFT JOIN pg_attribute a ON a.attrelid = d.refobjid AND a.attnum = d.refobjsubid
		WHERE c.relkind = 'S' AND c.relpersistence <> 't' AND `+relations+` ORDER BY 1`,
		func(rows pgx.Rows) error {
			var s Sequence
			err := rows.Scan(&s.Name, &s.Table, &s.Column, &s.Up, &s.Shape, &s.Type)
			d.Sequences = append(d.Sequences, s)
			return err
		})
	for i := range d.Sequences {
		s := &d.Sequences[i]
		if err == nil {
			err = conn.QueryRow(ctx, "SELECT last_value, is_called FROM "+s.Name).Scan(&s.Last, &s.Called)
		}
	}
	return err
}

// each calls f for each row. The query has no parameters, and is sent as it is.
func each(ctx context.Context, conn *pgx.Conn, sql string, f func(pgx.Rows) error) error {
	rows, err := conn.Query(ctx, sql)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		if err := f(rows); err != nil {
			return err
		}
	}
	return rows.Err()
}

// names gives the rows of a query that has one column of text.
func names(ctx context.Context, conn *pgx.Conn, sql string) (all []string, err error) {
	err = each(ctx, conn, sql, func(rows pgx.Rows) error {
		var name string
		err := rows.Scan(&name)
		all = append(all, name)
		return err
	})
	return all, err
}

func ident(parts ...string) string { return pgx.Identifier(parts).Sanitize() }
