package initcopy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/compare/rowdigest"
	"mtm/internal/mtm"
	"mtm/internal/pg/globals"
	"mtm/internal/pg/hidden"
	"mtm/logrep/conninfo"
)

// The databases of a target while it is filled. They are gone when all is done or undone.
const (
	filling = "mtm_filling" // what is being filled
	before  = "mtm_before"  // what was there, empty
)

// Target is the PostgreSQL that gets the copy.
type Target struct {
	dsn         string
	database    string // which is replaced
	maintenance string // a database that is not
	version     int
	filling     string    // the database that is filled
	held        *[]string // statements that enable event triggers again; nil: they are not held
	notes       *[]string
}

// NewTarget is about the database of dsn, a superuser's connection string.
func NewTarget(ctx context.Context, dsn string) (*Target, error) {
	conf, err := pgx.ParseConfig(dsn)
	if err != nil {
		return nil, conninfo.Hide(err)
	}
	t := &Target{dsn: dsn, database: conf.Database, filling: filling, notes: new([]string)}
	return t, t.findMaintenance(ctx)
}

// Notes returns what SchemaOf has found since the last call that an operator should know.
func (t *Target) Notes() []string {
	notes := *t.notes
	*t.notes = nil
	return notes
}

// elsewhere runs f in a session with a database that is not being replaced.
func (t *Target) elsewhere(ctx context.Context, f func(*pgx.Conn) error) error {
	return session(ctx, t.dsn, t.maintenance, f)
}

// Create makes the database that is filled, like the one that is there. It has the search_path of the source from the first: functions may need it.
func (t *Target) Create(ctx context.Context, d Description) error {
	return t.elsewhere(ctx, func(conn *pgx.Conn) error {
		if err := t.alone(ctx, conn, t.database, "CREATE DATABASE "+ident(t.filling)+" TEMPLATE "+ident(t.database)); err != nil {
			return err
		}
		return t.setPath(ctx, conn, d)
	})
}

func (t *Target) setPath(ctx context.Context, conn *pgx.Conn, d Description) (err error) {
	for _, s := range d.Settings {
		if err == nil && s.Database && s.Role == "" && s.isPath() {
			err = run(ctx, conn, t.settingSQL(s))
		}
	}
	return err
}

func (s Setting) isPath() bool { return strings.HasPrefix(s.SQL, "SET "+ident("search_path")+" ") }

// settingSQL gives the filled database a setting of the source's, or of a role in it.
func (t *Target) settingSQL(s Setting) string {
	if s.Role == "" {
		return "ALTER DATABASE " + ident(t.filling) + " " + s.SQL
	}
	return "ALTER ROLE " + ident(s.Role) + " IN DATABASE " + ident(t.filling) + " " + s.SQL
}

// alone runs a statement that wants a database without sessions.
func (t *Target) alone(ctx context.Context, conn *pgx.Conn, database, sql string) error {
	for try := 1; ; try++ {
		err := t.evicting(ctx, database, func() error {
			_, err := conn.Exec(ctx, sql)
			return err
		})
		var pg *pgconn.PgError
		if err == nil || !errors.As(err, &pg) || pg.Code != "55006" || try == 10 { // object_in_use
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// Schema runs one section of the schema. Objects of mtm are left out.
func (t *Target) Schema(ctx context.Context, script string) error {
	return t.SchemaOf(ctx, Description{}, script)
}

// SchemaOf is Schema, with what a dump leaves out and d tells: the owners of extensions, the order of columns, and the settings of indexes.
func (t *Target) SchemaOf(ctx context.Context, d Description, script string) error {
	entries, err := split(script)
	if err != nil {
		return err
	}
	orders := d.columnOrders()
	return t.contain(ctx, func(conn *pgx.Conn) error {
		for _, s := range d.Settings {
			if s.Database && s.Role != "" && s.isPath() { // for lendPathSQL
				if err := run(ctx, conn, t.settingSQL(s)); err != nil {
					return err
				}
			}
		}
		settings := d.indexSettings(ctx, conn)
		for i, e := range entries {
			own, computed := settings[e.index()]
			e.settings, e.computed = e.settings+own, computed
			if len(d.Storage) > 0 && e.find(")", "INHERITS", "(") >= 0 {
				if err := run(ctx, conn, plainStorageSQL); err != nil {
					return err
				}
			}
			e, err := e.uncompressed().withOwner(ctx, conn, d)
			if err == nil {
				err = t.create(ctx, conn, e, entries[i+1:])
			}
			if err == nil && d.Version != 0 {
				err = orders.restore(ctx, t, conn, e)
			}
			if err == nil {
				err = t.hold(ctx, conn, e)
			}
			if err != nil {
				return fmt.Errorf("restore an object (%s): %w", e.heading, err)
			}
		}
		if err := errors.Join(run(ctx, conn, renameSQL(d), relaxSQL(d)), place(ctx, conn, d)); err != nil {
			return err
		}
		return orders.check(ctx, conn)
	})
}

// copying is the schema in which the filled database remembers, until the rows are complete, which pieces it has, and what comes then.
const copying = "mtm_copying"

// Mark begins to remember which pieces are there, and the schema's sections.
func (t *Target) Mark(ctx context.Context, d Description, pre, post string) error {
	return t.inside(ctx, func(conn *pgx.Conn) error {
		return run(ctx, conn, containSQL, "CREATE SCHEMA "+copying+` CREATE TABLE done (piece int PRIMARY KEY, relation text, parts int)
			CREATE TABLE kept (relation text PRIMARY KEY) CREATE TABLE rest (script text, imprint text)`,
			"INSERT INTO "+copying+".rest VALUES ("+mtm.QuoteLiteral(post)+", "+mtm.QuoteLiteral(imprint(d, pre, post))+")",
			strings.Join(d.Storage, ";"), waiveChecksSQL, waiveDerivedSQL(d), retypeSQL(d))
	})
}

// doneSQL remembers the piece, the nth of its description. Large objects, and tables that an extension may fill, are copied anew in any case.
func (p Piece) doneSQL(n int) string {
	relation := p.Table
	if p.Filled || p.isLarge() {
		relation = ""
	}
	return fmt.Sprintf("INSERT INTO %s.done VALUES (%d, %s, %d)", copying, n, mtm.QuoteLiteral(relation), p.Of)
}

// Unmark forgets the pieces, and gives the section of the schema that comes behind the rows.
func (t *Target) Unmark(ctx context.Context) (rest string, err error) {
	return rest, t.inside(ctx, func(conn *pgx.Conn) error {
		if err := conn.QueryRow(ctx, "SELECT script FROM "+copying+".rest").Scan(&rest); err != nil {
			return err
		}
		return run(ctx, conn, restoreChecksSQL, restoreDerivedSQL, "DROP SCHEMA "+copying+" CASCADE", releaseSQL)
	})
}

// Done are the pieces that are there.
func (t *Target) Done(ctx context.Context) (map[int]bool, error) {
	done := map[int]bool{}
	err := t.inside(ctx, func(conn *pgx.Conn) error {
		return each(ctx, conn, "SELECT piece FROM "+copying+".done", func(rows pgx.Rows) error {
			var piece int
			err := rows.Scan(&piece)
			done[piece] = true
			return err
		})
	})
	return done, err
}

// Rows fills a piece, the nth of the description, with what Source.Rows wrote, and remembers it (Mark) in the same transaction.
func (t *Target) Rows(ctx context.Context, n int, p Piece, r io.Reader) error {
	conn, err := connect(ctx, t.dsn, t.filling)
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx)) //nolint:errcheck // nothing is lost
	sql := "BEGIN"
	if p.Filled && p.First {
		sql += "; DELETE FROM ONLY " + p.Table
	}
	if err := run(ctx, conn, sql); err != nil {
		return err
	}
	if err := copyIn(ctx, conn, p, r); err != nil {
		return err
	}
	return run(ctx, conn, p.doneSQL(n)+"; COMMIT")
}

// rowHints are by SQLSTATE. No check is in force but those of partitions, and indexes come behind the rows.
var rowHints = map[string]string{
	"23514": "; if mtmctl advise lists definitions that depend on OIDs, replace them first",
	"42P01": "; a regclass that names an index cannot be copied: change that column to text",
}

func copyIn(ctx context.Context, conn *pgx.Conn, p Piece, r io.Reader) error {
	if p.Table == rowdigest.ObjectsTable {
		return copyObjects(ctx, conn, r)
	}
	r, err := restoreXML(ctx, conn, p, r)
	if err != nil {
		return err
	}
	if err := run(ctx, conn, usualPath); err != nil { // for checks and generated columns; the rows cannot be read twice
		return err
	}
	columns := ""
	if p.allColumns() != "" {
		columns = " (" + p.allColumns() + ")"
	}
	if _, err := conn.PgConn().CopyFrom(ctx, r, "COPY "+p.Table+columns+" FROM STDIN"+rawBytes); err != nil {
		if pg, ok := errors.AsType[*pgconn.PgError](err); ok {
			return fmt.Errorf("copy %s: %w%s", p.Table, err, rowHints[pg.Code])
		}
		return fmt.Errorf("copy %s: %w", p.Table, err)
	}
	return run(ctx, conn, resetSQL)
}

// Views makes materialized views tables, which can be filled, or views again: their rows are those of the source, however old they
// are there.
func (t *Target) Views(ctx context.Context, d Description, fill bool) error {
	var sql []string
	for _, p := range d.Pieces {
		if p.View && p.First {
			sql = append(sql, p.viewSQL(fill))
		}
	}
	return t.inside(ctx, func(conn *pgx.Conn) error { return run(ctx, conn, sql...) })
}

func (p Piece) viewSQL(fill bool) string {
	was, becomes := "r", "m"
	if fill {
		was, becomes = becomes, was
	}
	return fmt.Sprintf("UPDATE pg_catalog.pg_class SET relkind = '%s', relispopulated = true WHERE oid = %s::regclass AND relkind = '%s'",
		becomes, mtm.QuoteLiteral(p.Table), was)
}

// LateViews takes out of the description, and gives, the materialized views that come only with PostData: those that group by a primary key, and those
// that are built on them. FillLate fills them.
func (t *Target) LateViews(ctx context.Context, d *Description) (late []Piece, err error) {
	err = t.inside(ctx, func(conn *pgx.Conn) error {
		var missing []string
		for _, p := range d.Pieces {
			if !p.View {
				continue
			}
			var here bool
			if err := conn.QueryRow(ctx, "SELECT to_regclass("+mtm.QuoteLiteral(p.Table)+") IS NOT NULL").Scan(&here); err != nil {
				return err
			}
			if !here {
				late = append(late, p)
				missing = append(missing, p.Table)
			}
		}
		d.WithoutRows(missing)
		return nil
	})
	return late, err
}

// FillLate is Rows for a piece of LateViews.
func (t *Target) FillLate(ctx context.Context, p Piece, r io.Reader) error {
	return t.contain(ctx, func(conn *pgx.Conn) error {
		if err := run(ctx, conn, "BEGIN; "+p.viewSQL(true), object{lexed: lex(p.Table)}.lendPathSQL(widePath)); err != nil { // it has its indexes
			return err
		}
		if err := copyIn(ctx, conn, p, r); err != nil {
			return err
		}
		return run(ctx, conn, returnPathSQL, p.viewSQL(false)+"; COMMIT")
	})
}

// inside runs f in a session with the database that is filled.
func (t *Target) inside(ctx context.Context, f func(*pgx.Conn) error) error {
	conn, err := connect(ctx, t.dsn, t.filling)
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx)) //nolint:errcheck // nothing is lost
	return f(conn)
}

// Complete does what is left when the rows are there: sequences, settings, rights, and statistics for the planner. past: sequences that
// tables count by go past what is in the tables, since this node's numbers may have been another's before.
func (t *Target) Complete(ctx context.Context, d Description, past bool) error {
	return t.contain(ctx, func(conn *pgx.Conn) error {
		if err := errors.Join(d.columnOrders().check(ctx, conn), t.rebuildEarly(ctx, conn, d)); err != nil { // an older mtmd may have begun the copy
			return err
		}
		for _, step := range sequencesSQL(d, past) {
			if err := t.create(ctx, conn, object{lexed: lex(step)}, nil); err != nil { // the plan for a table evaluates the expressions of its indexes
				return err
			}
		}
		var sql []string
		for _, shell := range d.Shells {
			sql = append(sql, shell.sql()...)
		}
		if err := run(ctx, conn, sql...); err != nil {
			return err
		}
		if err := alignDatabase(ctx, conn, d); err != nil {
			return err
		}
		if err := restoreDelegated(ctx, conn, d); err != nil {
			return err
		}
		return analyze(ctx, conn, d)
	})
}

// SetSequences puts the sequences where they stand at the source, those in names only.
func (t *Target) SetSequences(ctx context.Context, d Description, names []string) error {
	some := Description{}
	for _, s := range d.Sequences {
		if slices.Contains(names, s.Name) {
			some.Sequences = append(some.Sequences, s)
		}
	}
	return t.inside(ctx, func(conn *pgx.Conn) error { return run(ctx, conn, sequencesSQL(some, false)...) })
}

// retypeSQL gives the sequences of identity columns their types, which a dump takes to be those of the columns.
func retypeSQL(d Description) string {
	var sql strings.Builder
	for _, s := range d.Sequences {
		if s.Type != "" {
			fmt.Fprintf(&sql, "ALTER SEQUENCE %s AS %s %s;", s.Name, s.Type, s.Shape)
		}
	}
	return sql.String()
}

// sequencesSQL returns statements that look up no name in the search_path.
func sequencesSQL(d Description, past bool) (sql []string) {
	for _, s := range d.Sequences {
		name := mtm.QuoteLiteral(s.Name)
		// Not if it is past the end: a sequence of mode block, which has an end of its own on each node, may have gone on meanwhile.
		set := func(value string, called bool) string {
			return fmt.Sprintf("SELECT pg_catalog.setval(seqrelid, v, %t) FROM pg_catalog.pg_sequence s, LATERAL (%s) x (v) "+
				"WHERE seqrelid OPERATOR(pg_catalog.=) %s::pg_catalog.regclass AND v OPERATOR(pg_catalog.>=) seqmin AND v OPERATOR(pg_catalog.<=) seqmax",
				called, value, name)
		}
		sql = append(sql, set(fmt.Sprintf("SELECT '%d'::bigint", s.Last), s.Called))
		if past && s.Column != "" {
			extreme, order := "max", ">"
			if !s.Up {
				extreme, order = "min", "<"
			}
			// A row with the last value is a sentinel.
			sql = append(sql, set(fmt.Sprintf("SELECT pg_catalog.%s(t.%s)::bigint FROM %s t WHERE t.%[2]s OPERATOR(pg_catalog.<>) s.seq%[1]s",
				extreme, s.Column, s.Table), true)+fmt.Sprintf(" AND v OPERATOR(pg_catalog.%s) '%d'", order, s.Last))
		}
	}
	return sql
}

// Inside runs f in a session with the filled database.
func (t *Target) Inside(ctx context.Context, f func(*pgx.Conn) error) error { return t.inside(ctx, f) }

// Swap puts the filled database in the place of what was there.
func (t *Target) Swap(ctx context.Context) error {
	return t.elsewhere(ctx, func(conn *pgx.Conn) error {
		err := t.alone(ctx, conn, t.database, rename(t.database, before))
		if err == nil {
			err = t.alone(ctx, conn, filling, rename(filling, t.database))
		}
		return err
	})
}

func rename(from, to string) string {
	return "ALTER DATABASE " + ident(from) + " RENAME TO " + ident(to)
}

// Clean removes what was there before: the copy stays. It may be repeated.
func (t *Target) Clean(ctx context.Context) error {
	return t.elsewhere(ctx, func(conn *pgx.Conn) error { return drop(ctx, conn, before) })
}

// Undo makes all as it was, however far the copy has come; no slot may be left in the database. It may be repeated.
func (t *Target) Undo(ctx context.Context, roles []string) error {
	return t.elsewhere(ctx, func(conn *pgx.Conn) error {
		var swapped bool
		if err := conn.QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_database WHERE datname = "+mtm.QuoteLiteral(before)+")").Scan(&swapped); err != nil {
			return err
		}
		if swapped {
			if err := drop(ctx, conn, t.database); err != nil {
				return err
			}
			if err := t.alone(ctx, conn, before, rename(before, t.database)); err != nil {
				return err
			}
		}
		if err := errors.Join(drop(ctx, conn, filling), hidden.DropAll(ctx, conn)); err != nil {
			return err
		}
		return align(ctx, conn, func(f globals.Fact) bool {
			holds := f.Kind == globals.Role || f.Class == globals.OfParameter || f.Class == globals.OfTablespace
			return holds && slices.Contains(roles, f.Role) || f.Kind == globals.Member && slices.Contains(roles, f.Grantor)
		}, nil)
	})
}

func drop(ctx context.Context, conn *pgx.Conn, database string) error {
	return run(ctx, conn, "DROP DATABASE IF EXISTS "+ident(database)+" WITH (FORCE)")
}

// run runs scripts, one after the other, each in a transaction of its own.
func run(ctx context.Context, conn *pgx.Conn, scripts ...string) error {
	for _, sql := range scripts {
		if _, err := conn.PgConn().Exec(ctx, sql).ReadAll(); err != nil {
			return err
		}
	}
	return nil
}
