package indexprobe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/compare/printed"
	"mtm/internal/mtm"
	"mtm/internal/text/anybytes"
)

// A statement may take minPatience, and a second more for each bytesPerSecond of its table.
const (
	minPatience    = time.Minute
	bytesPerSecond = 1 << 20
)

// errGone is what PostgreSQL would say of a table that was dropped.
var errGone = &pgconn.PgError{Severity: "ERROR", Code: "42P01", Message: "the index or partition was dropped or emptied"}

// Prober probes the database of a session, which is outside a transaction between calls, and has only pg_catalog on its search_path.
type Prober struct {
	conn    *pgx.Conn
	reader  *printed.Reader
	amcheck string // the quoted schema of that extension, if the session may use it
	super   bool
}

const amcheckSQL = `SELECT coalesce((SELECT extnamespace::regnamespace::text FROM pg_extension WHERE extname = 'amcheck' AND current_setting('is_superuser')::boolean), ''),
	current_setting('is_superuser')::boolean`

// New finds out what the session can do.
func New(ctx context.Context, conn *pgx.Conn) (_ *Prober, err error) {
	p := &Prober{conn: conn}
	if p.reader, err = printed.NewReader(ctx, conn); err == nil {
		err = conn.QueryRow(ctx, amcheckSQL).Scan(&p.amcheck, &p.super)
	}
	if err != nil {
		return nil, fmt.Errorf("prepare to check indexes: %w", err)
	}
	return p, nil
}

// Faults is what a probe found. Keys with a NULL are not looked up.
type Faults struct {
	Lost       int64  // rows that the subject does not find
	Duplicates int64  // rows whose unique key another row has
	Stray      int64  // entries that lead to a row with another key, or that an index-only scan answers wrongly
	Example    string // the beginning of such a key, or of a partition's row
	Digest     int64  // of all such keys
	At         string // up to 50 of the rows, for Rows.At
}

// None reports whether all is well.
func (f Faults) None() bool { return f.Lost == 0 && f.Duplicates == 0 && f.Stray == 0 }

// Probe computes the keys of rows under settings, and looks them up. Where several indexes could answer, the planner chooses.
func (p *Prober) Probe(ctx context.Context, s Subject, rows Rows, settings Settings) (f Faults, err error) {
	return decodeFaults(p.read(ctx, s, settings, func(s Subject) printed.Text { return s.probeSQL(rows) }))
}

func decodeFaults(text string, err error) (f Faults, _ error) {
	if err == nil {
		err = anybytes.Unmarshal([]byte(text), &f)
	}
	return f, err
}

// Amcheck fails if the extension amcheck finds a fault in a B-tree. It needs that to be installed, and a superuser's session.
// It compares an index with its table only if no expression is involved, which may depend on settings. It runs an operator class
// as the table's owner, so a superuser's table is left out if an ordinary role may control it.
func (p *Prober) Amcheck(ctx context.Context, s Subject) error {
	if p.amcheck == "" || s.Method != "btree" && !s.IsToast() {
		return nil
	}
	query := fmt.Sprintf(`SELECT count(%s.bt_index_check(%d::regclass, %t))::text FROM pg_class c JOIN pg_roles o ON o.oid = relowner
		WHERE c.oid = %s::regclass AND (NOT rolsuper OR %s)`, p.amcheck, s.Index, !s.Computed, mtm.QuoteLiteral(s.Table), p.reader.Trusted("c.oid"))
	return p.run(ctx, s, func() error {
		_, err := p.conn.Exec(ctx, query)
		return err
	})
}

// read runs a query of the subject's rows that gives one text.
func (p *Prober) read(ctx context.Context, s Subject, settings Settings, query func(Subject) printed.Text) (text string, err error) {
	err = p.run(ctx, s, func() (err error) {
		table := p.reader.Table(s.Table)
		if s.Computed || s.IsPartition() { // else its definition is a list of names
			if s, err = p.define(ctx, s, table); err != nil {
				return err
			}
		}
		if _, err = p.conn.Exec(ctx, fmt.Sprintf(plannerSQL, s.Method == "gin")+settings.SQL()); err == nil {
			text, err = table.Read(ctx, query(s))
		}
		return err
	})
	return text, err
}

// define prints the subject's definition again, now that its names cannot come to mean other objects.
func (p *Prober) define(ctx context.Context, s Subject, table printed.Table) (Subject, error) {
	if err := table.Pin(ctx); err != nil {
		return s, err
	}
	now, err := p.list(ctx, s.Name, &s.Table)
	if err != nil || len(now) == 0 {
		return s, cmp.Or[error](err, errGone)
	}
	if s = now[0]; s.IsPartition() { // printing its condition evaluates the constant parts of the key, so Subjects must not
		s.Condition, err = table.Print(ctx, fmt.Sprintf("SELECT coalesce(pg_get_partition_constraintdef(%d), 'true')", s.OID))
	}
	return s, err
}

// plannerSQL leaves a lookup no way but an index. A bitmap scan could combine several, so only GIN, which has no other, gets that.
const plannerSQL = `SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = %t; SET LOCAL enable_indexscan = on; SET LOCAL enable_tidscan = on;
	SET LOCAL enable_indexonlyscan = on; SET LOCAL constraint_exclusion = off; SET LOCAL row_security = off;`

// run calls f in a transaction that it rolls back.
func (p *Prober) run(ctx context.Context, s Subject, f func() error) error {
	patience := minPatience + time.Duration(s.Bytes/bytesPerSecond)*time.Second
	if end, bounded := ctx.Deadline(); bounded {
		patience = min(patience, max(time.Until(end), time.Millisecond))
	}
	_, err := p.conn.Exec(ctx, fmt.Sprintf("%s; SET LOCAL statement_timeout = %d; SET LOCAL jit = off",
		p.reader.Begin(), min(patience.Milliseconds(), 1<<31-1)))
	if err == nil {
		err = f()
	}
	_, failed := p.conn.Exec(ctx, "ROLLBACK")
	return errors.Join(err, failed)
}
