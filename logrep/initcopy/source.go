package initcopy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/internal/compare/rowdigest"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/logrep/conninfo"
)

// Section is a part of the schema, in pg_dump's words.
type Section string

// The sections: tables, types, functions and so on before the rows; indexes, constraints, triggers and so on behind them.
const (
	PreData  Section = "pre-data"
	PostData Section = "post-data"
)

// Source is the database that is copied.
type Source struct {
	dsn      string
	lock     *pgx.Conn // holds the tables as they are
	view     *pgx.Conn // has the snapshot
	locked   []string
	snapshot string
	print    string // of the schema, as the snapshot shows it
	pgDump   string
	options  string // of pg_dump's session
	encoding string // of all sessions
}

// lockPatience is how long a table's lock is waited for.
const lockPatience = 10 * time.Second

// ErrChanged: the schema was changed while it was being copied.
var ErrChanged = errors.New("the schema was changed while it was copied")

// OpenSource connects to a database, as a superuser, and keeps its tables from being altered; a session that has to alter one all the
// same may end the copy. Close releases everything.
func OpenSource(ctx context.Context, dsn string) (s *Source, err error) {
	s = &Source{dsn: dsn}
	opened := s // s is nil when an error is returned
	defer func() {
		if err != nil {
			opened.Close()
		}
	}()
	if s.lock, err = connect(ctx, dsn, ""); err != nil {
		return nil, err
	}
	if s.view, err = connect(ctx, dsn, ""); err != nil {
		return nil, err
	}
	if err := s.findPgDump(ctx, s.lock); err != nil {
		return nil, err
	}
	return s, s.lockTables(ctx)
}

func (s *Source) findPgDump(ctx context.Context, conn *pgx.Conn) error {
	var dir string
	var known []string
	if err := conn.QueryRow(ctx, `SELECT setting, ARRAY(SELECT name FROM pg_settings) FROM pg_config WHERE name = 'BINDIR'`).Scan(&dir, &known); err != nil {
		return err
	}
	s.encoding = conn.PgConn().ParameterStatus("client_encoding")
	s.pgDump, s.options = filepath.Join(dir, "pg_dump"), pgpool.Options(known)
	if _, err := os.Stat(s.pgDump); err != nil {
		if s.pgDump, err = exec.LookPath("pg_dump"); err != nil {
			return fmt.Errorf("pg_dump not found in %s or in PATH: install PostgreSQL's client programs there: %w", dir, err)
		}
	}
	return nil
}

func (s *Source) lockTables(ctx context.Context) error {
	tables, err := s.tables(ctx, s.lock)
	if err != nil {
		return err
	}
	sql := []string{fmt.Sprintf("BEGIN; SET LOCAL lock_timeout = '%dms'", lockPatience.Milliseconds())}
	for _, t := range tables {
		sql = append(sql, "LOCK TABLE ONLY "+t+" IN ACCESS SHARE MODE")
	}
	if _, err := s.lock.PgConn().Exec(ctx, strings.Join(sql, "; ")).ReadAll(); err != nil {
		return fmt.Errorf("%w: lock the tables: %w", ErrChanged, err)
	}
	s.locked = tables
	return nil
}

// tables are those that can be locked.
func (s *Source) tables(ctx context.Context, conn *pgx.Conn) ([]string, error) {
	return names(ctx, conn, `SELECT c.oid::regclass::text FROM pg_class c WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't' AND `+relations+` ORDER BY c.oid`)
}

// Export takes the snapshot: what is committed when it is called is in it, and what is not when it returns is not.
func (s *Source) Export(ctx context.Context) error {
	if _, err := s.view.Exec(ctx, "BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY"); err != nil {
		return err
	}
	return s.view.QueryRow(ctx, "SELECT pg_export_snapshot()").Scan(&s.snapshot)
}

// Conn is the session that has the snapshot.
func (s *Source) Conn() *pgx.Conn { return s.view }

// Describe reads what there is. ErrChanged: tables came or went before the snapshot.
func (s *Source) Describe(ctx context.Context) (Description, error) {
	tables, err := s.tables(ctx, s.view)
	if err != nil {
		return Description{}, err
	}
	if !slices.Equal(tables, s.locked) {
		return Description{}, ErrChanged
	}
	if err := s.view.QueryRow(ctx, fingerprintSQL).Scan(&s.print); err != nil {
		return Description{}, err
	}
	d, err := describe(ctx, s.view)
	if err == nil {
		d.Indexes, err = s.readIndexes(ctx)
	}
	return d, err
}

// fingerprintSQL is of the catalogs whose rows change with the schema: of tables, which are locked, and of everything else. Temporary objects are no part of it.
const fingerprintSQL = `WITH temp_schemas AS (SELECT oid FROM pg_namespace WHERE nspname ~ '^pg_(toast_)?temp'),
	temp_relations AS (SELECT oid FROM pg_class WHERE relpersistence = 't')
SELECT md5(concat(
	(SELECT string_agg(concat(oid, ':', xmin), ',' ORDER BY oid) FROM pg_class WHERE relpersistence <> 't' AND relkind NOT IN ('t', 'i', 'I')),
	(SELECT string_agg(concat(oid, ':', xmin), ',' ORDER BY oid) FROM pg_proc WHERE oid >= 16384 AND pronamespace NOT IN (TABLE temp_schemas)
		AND pronamespace IS DISTINCT FROM to_regnamespace('mtm')),
	(SELECT string_agg(concat(oid, ':', xmin), ',' ORDER BY oid) FROM pg_rewrite WHERE oid >= 16384 AND ev_class NOT IN (TABLE temp_relations)),
	(SELECT string_agg(concat(oid, ':', xmin), ',' ORDER BY oid) FROM pg_type WHERE oid >= 16384 AND typrelid = 0 AND typelem = 0 AND typnamespace NOT IN (TABLE temp_schemas)),
	(SELECT string_agg(concat(oid, ':', xmin), ',' ORDER BY oid) FROM pg_constraint WHERE oid >= 16384 AND connamespace NOT IN (TABLE temp_schemas)),
	(SELECT string_agg(concat(oid, ':', xmin), ',' ORDER BY oid) FROM pg_trigger WHERE tgrelid NOT IN (TABLE temp_relations)),
	(SELECT string_agg(concat(oid, ':', xmin), ',' ORDER BY oid) FROM pg_namespace WHERE oid NOT IN (TABLE temp_schemas)),
	(SELECT string_agg(concat(oid, ':', xmin), ',' ORDER BY oid) FROM pg_event_trigger)))`

// Unchanged compares the schema with what the snapshot shows: pg_dump asks PostgreSQL's functions for definitions, and they see the
// present. ErrChanged: what Schema wrote may be wrong.
func (s *Source) Unchanged(ctx context.Context) error {
	now, err := connect(ctx, s.dsn, "")
	if err != nil {
		return err
	}
	defer now.Close(context.WithoutCancel(ctx)) //nolint:errcheck // nothing is lost
	var today string
	if err := now.QueryRow(ctx, fingerprintSQL).Scan(&today); err != nil {
		return err
	}
	if s.print != today {
		return ErrChanged
	}
	return nil
}

// Wait returns when a session of the copy has ended, or ctx has.
func (s *Source) Wait(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, err := s.view.WaitForNotification(ctx) // there is none: it ends with the session, or with ctx
		cancel(err)
	}()
	_, err := s.lock.WaitForNotification(ctx)
	cancel(err)
	<-done
	if err := context.Cause(ctx); !errors.Is(err, context.Canceled) {
		return fmt.Errorf("%w: the session that held the table locks ended: %w", ErrChanged, err)
	}
	return ctx.Err()
}

// Schema writes one section of the schema, as SQL. It may be called while Wait runs.
func (s *Source) Schema(ctx context.Context, section Section, w io.Writer) error {
	return s.dump(ctx, w, "--section", string(section), "--snapshot", s.snapshot)
}

func (s *Source) dump(ctx context.Context, w io.Writer, args ...string) error {
	conf, err := pgx.ParseConfig(s.dsn)
	if err != nil {
		return conninfo.Hide(err)
	}
	cmd := exec.CommandContext(ctx, s.pgDump, append(args, "--schema-only", "--no-password", "--encoding", s.encoding, "--no-tablespaces",
		"--no-subscriptions", "--exclude-schema", "mtm", "--dbname", withoutPassword(s.dsn))...)
	cmd.Env = append(os.Environ(), "PGPASSWORD="+conf.Password, "PGOPTIONS="+os.Getenv("PGOPTIONS")+s.options)
	var said bytes.Buffer
	cmd.Stdout, cmd.Stderr = w, &said
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("pg_dump: %w: %s", err, strings.TrimSpace(said.String()))
	}
	return nil
}

// Rows writes the rows of a piece, as COPY writes them.
func (s *Source) Rows(ctx context.Context, p Piece, w io.Writer) error {
	return s.copyOut(ctx, func(conn *pgx.Conn) (_ tableQuery, err error) {
		exact := p
		exact.Values, err = exactValues(ctx, conn, p)
		q := exact.query()
		q.rest = p.query().rest // the target has chosen buckets by the printed texts
		return q, err
	}, w)
}

// copyOut writes what a COPY gives of the snapshot.
func (s *Source) copyOut(ctx context.Context, query func(*pgx.Conn) (tableQuery, error), w io.Writer) error {
	conn, err := connect(ctx, s.dsn, "")
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx)) //nolint:errcheck // nothing is lost
	q, err := query(conn)
	if err != nil {
		return err
	}
	var installed bool
	if err := conn.QueryRow(ctx, "SELECT to_regproc('mtm.read_as') IS NOT NULL").Scan(&installed); err != nil {
		return err
	}
	// The transaction is never committed, but mtm.read_as may have to write.
	begin := "BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT " + mtm.QuoteLiteral(s.snapshot)
	copyTo := func(lend bool) error {
		if err := run(ctx, conn, begin); err != nil {
			return err
		}
		if installed && !lend && !q.whole {
			if err := conn.QueryRow(ctx, "SELECT mtm.controlling_role("+mtm.QuoteLiteral(q.table)+") <> 0").Scan(&lend); err != nil {
				return err
			}
		}
		text := q.direct()
		if lend {
			text = q.lent()
		}
		_, err := conn.PgConn().CopyTo(ctx, w, text)
		return err
	}
	if err = copyTo(false); !pgpool.NeedsPath(err) { // before the first row
		return err
	}
	again := []string{"ROLLBACK"}
	if !installed {
		again = append(again, usualPath)
	}
	if err := run(ctx, conn, again...); err != nil {
		return err
	}
	if err = copyTo(installed); !installed || !pgpool.NeedsPath(err) {
		return err
	}
	// No default path has what the table's indexes or statistics call. To hide them locks their rows in the catalog, so it comes last.
	if err := run(ctx, conn, "ROLLBACK"); err != nil {
		return err
	}
	begin += "; SELECT mtm.hide_expressions(" + mtm.QuoteLiteral(q.table) + "::regclass)"
	return copyTo(true)
}

// rawBytes keeps PostgreSQL from converting or judging text: both databases have the same encoding.
const rawBytes = " WITH (ENCODING 'SQL_ASCII')"

func (p Piece) query() tableQuery {
	where := ""
	if p.From > 0 || p.To > 0 {
		where = fmt.Sprintf(" WHERE ctid >= '(%d,0)'", p.From)
	}
	if p.To > 0 {
		where += fmt.Sprintf(" AND ctid < '(%d,0)'", p.To)
	}
	if p.Only != nil {
		where = " WHERE " + p.rows().In(p.Only...)
	}
	if p.Table == rowdigest.ObjectsTable {
		return tableQuery{table: p.Table, columns: rowdigest.ObjectList(), rest: " t" + where}
	}
	return tableQuery{table: p.Table, columns: p.values(), rest: where, whole: where == "" && p.values() == p.Columns && p.Columns != "" && !p.View}
}

// Close ends the copy.
func (s *Source) Close() {
	for _, c := range []*pgx.Conn{s.view, s.lock} {
		if c != nil {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			c.Close(ctx) //nolint:errcheck // it ends either way
			cancel()
		}
	}
}

// connect opens a session with settings in which a value is written the same way everywhere; database empty: that of dsn.
func connect(ctx context.Context, dsn, database string) (*pgx.Conn, error) {
	return connectWith(ctx, dsn, database, pgpool.Notation())
}

func connectWith(ctx context.Context, dsn, database string, styles map[string]string) (*pgx.Conn, error) {
	conf, err := pgx.ParseConfig(dsn)
	if err != nil {
		return nil, conninfo.Hide(err)
	}
	if database != "" {
		conf.Database = database
	}
	conf.DefaultQueryExecMode = pgx.QueryExecModeExec
	pgpool.Unpin(conf.RuntimeParams)
	maps.Copy(conf.RuntimeParams, styles)
	maps.Copy(conf.RuntimeParams, map[string]string{"lc_monetary": "C", "check_function_bodies": "off", "synchronous_commit": "off", "default_tablespace": ""})
	if conf.ConnectTimeout == 0 {
		conf.ConnectTimeout = 10 * time.Second
	}
	conn, err := pgpool.Open(ctx, pgpool.Copy, &conf.Config, func() (*pgx.Conn, error) { return pgx.ConnectConfig(ctx, conf) })
	if err != nil {
		return nil, err
	}
	if err := run(ctx, conn, emptyPath); err != nil {
		conn.Close(context.WithoutCancel(ctx)) //nolint:errcheck // nothing is lost
		return nil, err
	}
	return conn, nil
}

// With an empty search_path names are written with their schema. But functions that indexes and constraints call may name things without one: what
// fails by that (pgpool.NeedsPath) runs again with the path with which sessions of the database begin.
const (
	emptyPath = "SET search_path = ''"
	usualPath = "RESET search_path"
)
