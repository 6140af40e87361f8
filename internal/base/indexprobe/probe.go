package indexprobe

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm"
)

// A statement may take minPatience, and a second more for each bytesPerSecond of its table.
const (
	minPatience    = time.Minute
	bytesPerSecond = 1 << 20
)

var errUntrusted = errors.New("it may run an ordinary role's code, and this database has no mtm.read_as to run that with the role's rights")

// Prober probes the database of a session, which is outside a transaction between calls, and has only pg_catalog on its search_path.
type Prober struct {
	conn    *pgx.Conn
	lends   bool   // a superuser, who can read with the rights of the role that controls a table
	exposed bool   // a superuser, and ordinary roles have code
	amcheck string // the quoted schema of that extension, if the session may use it
	path    string // with which the session began
}

const sessionSQL = `SELECT super AND EXISTS (SELECT FROM pg_proc JOIN pg_roles o ON o.oid = proowner
		WHERE proname = 'read_as' AND pronamespace = to_regnamespace('mtm') AND rolsuper),
	super AND EXISTS (SELECT FROM pg_roles WHERE NOT rolsuper AND oid IN (SELECT proowner FROM pg_proc UNION SELECT typowner FROM pg_type WHERE typtype = 'd')),
	coalesce((SELECT extnamespace::regnamespace::text FROM pg_extension WHERE extname = 'amcheck' AND super), ''),
	(SELECT reset_val FROM pg_settings WHERE name = 'search_path')
FROM (SELECT current_setting('is_superuser')::boolean) s (super)`

// New finds out what the session can do.
func New(ctx context.Context, conn *pgx.Conn) (*Prober, error) {
	p := &Prober{conn: conn}
	if err := conn.QueryRow(ctx, sessionSQL).Scan(&p.lends, &p.exposed, &p.amcheck, &p.path); err != nil {
		return nil, fmt.Errorf("prepare to check indexes: %w", err)
	}
	return p, nil
}

// Faults is what a probe found. Keys with a NULL are not looked up.
type Faults struct {
	Lost       int64  // rows that the subject does not find
	Duplicates int64  // rows whose unique key another row has
	Example    string // the beginning of such a key, or of a partition's row
	Digest     int64  // of all such keys
	At         string // up to 50 of the rows, for Rows.At
}

// None reports whether all is well.
func (f Faults) None() bool { return f.Lost == 0 && f.Duplicates == 0 }

// Probe computes the keys of rows under settings, and looks them up. Where several indexes could answer, the planner chooses.
func (p *Prober) Probe(ctx context.Context, s Subject, rows Rows, settings Settings) (f Faults, err error) {
	if s, err = p.withCondition(ctx, s); err != nil {
		return f, err
	}
	text, err := p.read(ctx, s, settings, s.probeSQL(rows))
	if err == nil {
		err = json.Unmarshal([]byte(text), &f)
	}
	if err == nil && strings.Trim(f.At, `{}"(),0123456789`) != "" { // it becomes part of a query
		return Faults{}, fmt.Errorf("%q are no addresses of rows", f.At)
	}
	return f, err
}

// withCondition adds that of a partition. Printing it evaluates the constant parts of the key, so Subjects must not.
func (p *Prober) withCondition(ctx context.Context, s Subject) (_ Subject, err error) {
	if s.IsPartition() {
		s.Condition, err = p.read(ctx, s, printing, "SELECT coalesce(pg_get_partition_constraintdef("+mtm.QuoteLiteral(s.Table)+"::regclass), 'true')")
	}
	return s, err
}

// Amcheck gives what the extension amcheck finds wrong with a B-tree; nothing if that is not installed, or the session is no superuser's.
// It compares an index with its table only if no expression is involved, which may depend on settings. It runs an operator class
// as the table's owner, so a superuser's table is left out if an ordinary role may control it.
func (p *Prober) Amcheck(ctx context.Context, s Subject) (string, error) {
	if p.amcheck == "" || s.Method != "btree" {
		return "", nil
	}
	trusted := strconv.FormatBool(!p.exposed)
	if p.lends {
		trusted = "mtm.controlling_role(c.oid) = 0"
	}
	_, err := p.run(ctx, s, nil, fmt.Sprintf(`SELECT count(%s.bt_index_check(%s::regclass, %t))::text FROM pg_class c JOIN pg_roles o ON o.oid = relowner
		WHERE c.oid = %s::regclass AND (NOT rolsuper OR %s)`, p.amcheck, mtm.QuoteLiteral(s.Name), !s.Computed, mtm.QuoteLiteral(s.Table), trusted))
	if message := Corruption(err); message != "" {
		return message, nil
	}
	return "", err
}

// Corruption is the message of an error by which PostgreSQL reports a damaged index or table; else it is empty.
func Corruption(err error) string {
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && (pg.Code == "XX001" || pg.Code == "XX002") {
		return pg.Message
	}
	return ""
}

// read runs a query of the subject's table that gives one text.
func (p *Prober) read(ctx context.Context, s Subject, settings Settings, query string) (string, error) {
	switch {
	case p.lends:
		query = fmt.Sprintf("SELECT mtm.read_as(%s::regclass, %s, %s)", mtm.QuoteLiteral(s.Table), mtm.QuoteLiteral(query), mtm.QuoteLiteral(strings.TrimPrefix(p.path+","+s.Schema, ",")))
	case p.exposed && s.Computed:
		return "", errUntrusted
	}
	return p.run(ctx, s, settings, query)
}

// plannerSQL leaves a lookup no way but an index. A bitmap scan could combine several, so only GIN, which has no other, gets that.
const plannerSQL = `SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = %t; SET LOCAL enable_indexscan = on; SET LOCAL enable_tidscan = on;
	SET LOCAL constraint_exclusion = off; SET LOCAL jit = off`

func (p *Prober) run(ctx context.Context, s Subject, settings Settings, query string) (text string, err error) {
	access := "READ ONLY"
	if p.lends && p.conn.PgConn().ParameterStatus("in_hot_standby") != "on" { // mtm.read_as may make a view, and undoes that
		access = "READ WRITE"
	}
	patience := minPatience + time.Duration(s.Bytes/bytesPerSecond)*time.Second
	if end, bounded := ctx.Deadline(); bounded {
		patience = min(patience, max(time.Until(end), time.Millisecond))
	}
	_, err = p.conn.Exec(ctx, fmt.Sprintf("BEGIN ISOLATION LEVEL READ COMMITTED, %s; SET LOCAL statement_timeout = %d; %s; %s",
		access, min(patience.Milliseconds(), 1<<31-1), fmt.Sprintf(plannerSQL, s.Method == "gin"), settings.SQL()))
	if err == nil {
		err = p.conn.QueryRow(ctx, query, pgx.QueryExecModeExec).Scan(&text)
	}
	_, failed := p.conn.Exec(ctx, "ROLLBACK")
	return text, errors.Join(err, failed)
}
