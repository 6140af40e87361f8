package printed

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
)

var errUntrusted = errors.New("it may run an ordinary role's code, and this database has no schema mtm, or an outdated one, to run that with the role's rights")

// Reader runs queries of users' tables in one session, which has only pg_catalog on its search_path.
type Reader struct {
	conn    *pgx.Conn
	lends   bool // a superuser's session, in a database whose schema mtm can read with other roles' rights
	exposed bool // a superuser's session, in a database where ordinary roles have code

	serverPath string // see mtm.server_path
}

// sessionSQL selects Reader.lends and Reader.exposed. A version of mtm.read_as without mtm.parse_as parses with the session's rights, and is not used.
const sessionSQL = `SELECT super AND EXISTS (SELECT FROM pg_proc JOIN pg_roles o ON o.oid = proowner
		WHERE proname = 'parse_as' AND pronamespace = to_regnamespace('mtm') AND rolsuper),
	super AND EXISTS (SELECT FROM pg_roles WHERE NOT rolsuper AND oid IN (SELECT proowner FROM pg_proc UNION SELECT typowner FROM pg_type WHERE typtype = 'd'))
FROM (SELECT current_setting('is_superuser')::boolean) s (super)`

// NewReader finds out what the session can do.
func NewReader(ctx context.Context, conn *pgx.Conn) (*Reader, error) {
	r := &Reader{conn: conn}
	err := conn.QueryRow(ctx, sessionSQL).Scan(&r.lends, &r.exposed)
	if err == nil && r.lends {
		err = conn.QueryRow(ctx, "SELECT mtm.server_path()").Scan(&r.serverPath)
	}
	if err != nil {
		return nil, err
	}
	return r, nil
}

// Lends reports whether queries run with other rights than the session's.
func (r *Reader) Lends() bool { return r.lends }

// Shields reports whether a read keeps ordinary roles' code from the session's rights. It then needs a transaction that Begin has begun.
func (r *Reader) Shields() bool { return r.lends || r.exposed }

// Begin is the statement that begins a transaction for reads. A shielded one may write to catalogs, so it must be rolled back.
func (r *Reader) Begin() string {
	if r.Shields() && r.conn.PgConn().ParameterStatus("in_hot_standby") != "on" {
		return "BEGIN ISOLATION LEVEL READ COMMITTED, READ WRITE"
	}
	return "BEGIN ISOLATION LEVEL READ COMMITTED, READ ONLY"
}

// Trusted is the SQL condition that no ordinary role controls the table of an OID.
func (r *Reader) Trusted(oid constant) string {
	if r.lends {
		return "mtm.controlling_role(" + string(oid) + ") = 0"
	}
	return strconv.FormatBool(!r.exposed)
}

// Table is a table to read in the session's current transaction, which the caller rolls back.
type Table struct {
	reader *Reader
	name   string
}

// Table takes a quoted name with its schema.
func (r *Reader) Table(name string) Table { return Table{r, name} }

// Pin must be called before expressions are printed for Read. It keeps the table's definition, and the meaning of the names in it.
func (t Table) Pin(ctx context.Context) (err error) {
	switch r := t.reader; {
	case r.lends:
		_, err = r.conn.Exec(ctx, "SELECT mtm.pin_definition($1::text::regclass)", pgx.QueryExecModeExec, t.name)
	case r.exposed:
		err = errUntrusted
	}
	return err
}

// hideSQL is mtm.hide_expressions for a database that lacks it. Expressions of built-in objects stay, so that a standby can read most tables.
const hideSQL = `DECLARE rel CONSTANT regclass := %s; BEGIN
	EXECUTE format('WITH unplanned AS (SELECT FROM ONLY %%s) SELECT', rel);
	IF EXISTS (SELECT FROM pg_depend WHERE refclassid IN ('pg_proc'::regclass, 'pg_operator'::regclass, 'pg_type'::regclass) AND (classid, objid) IN (
		SELECT 'pg_class'::regclass, indexrelid FROM pg_index WHERE indrelid = rel UNION SELECT tableoid, oid FROM pg_statistic_ext WHERE stxrelid = rel))
	THEN
		UPDATE pg_index SET indisvalid = false WHERE indrelid = rel AND indisvalid AND (indexprs IS NOT NULL OR indpred IS NOT NULL);
		UPDATE pg_statistic_ext SET stxexprs = NULL WHERE stxrelid = rel AND stxexprs IS NOT NULL;
	END IF; END`

// Disarm must precede a query of the table that does not go through mtm.read_as. It keeps a superuser's plan from evaluating the table's expressions.
func (t Table) Disarm(ctx context.Context) error {
	if !t.reader.exposed {
		return nil
	}
	if _, err := t.reader.conn.Exec(ctx, "DO "+mtm.QuoteLiteral(fmt.Sprintf(hideSQL, mtm.QuoteLiteral(t.name)))); err != nil {
		return fmt.Errorf("a superuser cannot safely read this table here; connect as a member of pg_read_all_data: %w", err)
	}
	return nil
}

// readSQL gives the table's functions, if they need one, the search_path of its owner's sessions, and then the table's schema.
const readSQL = `SELECT mtm.read_as(c.oid, $2, concat_ws(',', nullif(mtm.usual_path(relowner, $3), ''), relnamespace::regnamespace))
	FROM pg_class c WHERE c.oid = $1::text::regclass`

// Read runs a query that gives one text. The query calls the table t, which has ctid too.
func (t Table) Read(ctx context.Context, query Text) (text string, err error) {
	conn := t.reader.conn
	if t.reader.lends {
		err = conn.QueryRow(ctx, readSQL, pgx.QueryExecModeExec, t.name, query.reveal(), t.reader.serverPath).Scan(&text)
	} else if err = t.Disarm(ctx); err == nil {
		err = conn.QueryRow(ctx, "WITH t AS NOT MATERIALIZED (SELECT ctid, * FROM ONLY "+t.name+") "+query.reveal(), pgx.QueryExecModeExec).Scan(&text)
	}
	return text, err
}

// Print is Read for a query that prints a definition of the table.
func (t Table) Print(ctx context.Context, query string) (Text, error) {
	text, err := t.Read(ctx, Plain(query))
	return Plain(text), err
}
