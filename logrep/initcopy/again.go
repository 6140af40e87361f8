package initcopy

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/internal/compare/rowdigest"
	"mtm/internal/mtm"
)

// This file is about going on with a copy when its snapshot is lost, for the node that kept it is. A snapshot of another moment, perhaps
// of another node, shows other rows. So tables that were complete are compared with it by hashes of their rows, and only what differs
// comes again.

// ErrOtherSchema: the new snapshot shows another schema, so nothing of the old copy is of use.
var ErrOtherSchema = errors.New("the schema has changed since the copy began")

// buckets is into how many parts the rows of a table fall, by their hash.
const buckets = 1 << 16

// rows describes the rows of p's table. Its digests are wide: a bucket that compares equal is never copied again.
func (p Piece) rows() rowdigest.Rows {
	return rowdigest.Rows{Row: rowdigest.TextOf(p.values()), Buckets: buckets, Wide: true}
}

func (p Piece) digestQuery() tableQuery {
	return tableQuery{table: p.Table, columns: p.rows().Digests(), rest: " GROUP BY 1"}
}

// Digest writes what Target.Renew compares a table's rows by.
func (s *Source) Digest(ctx context.Context, p Piece, w io.Writer) error {
	return s.copyOut(ctx, func(*pgx.Conn) (tableQuery, error) { return p.digestQuery(), nil }, w)
}

// digest is what is in each bucket.
type digest map[int32]string

func readDigest(r io.Reader) (digest, error) {
	d := digest{}
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		bucket, sums, _ := strings.Cut(lines.Text(), "\t")
		n, err := strconv.ParseInt(bucket, 10, 32)
		if err != nil || n < 0 || n >= buckets {
			return nil, fmt.Errorf("a digest has no bucket %q", bucket)
		}
		d[int32(n)] = sums
	}
	return d, lines.Err()
}

// imprint is of what must be equal for a copy to go on with another snapshot. The numbers of sequences are each node's own, and so are the
// salts of passwords.
func imprint(d Description, scripts ...string) string {
	b := sha256.New()
	for _, script := range scripts {
		objects, err := split(script)
		if err != nil { // SchemaOf reports it
			fmt.Fprintln(b, script)
		}
		for _, o := range objects {
			fmt.Fprintln(b, o.settings, o.withoutNumbers())
		}
	}
	var roles []string
	for _, r := range d.Roles {
		role := lex(r.SQL)
		password := role.find("PASSWORD")
		roles = append(roles, strings.Join(strings.Fields(role.without(password, password+1)), " "))
	}
	slices.Sort(roles)
	var tables []string // a materialized view may have been emptied, a table have become local
	for _, p := range d.Pieces {
		if p.First && !p.isLarge() {
			tables = append(tables, fmt.Sprint(p.Table, p.View, p.Filled, p.Generated))
		}
	}
	slices.Sort(tables)
	fmt.Fprintln(b, tables, d.columnOrders(), roles, d.Settings, d.Owner, d.Grants, d.Granted)
	for _, m := range d.Members {
		fmt.Fprintln(b, m.Role, m.Member, m.Admin, m.Inherit != nil && *m.Inherit, m.Set != nil && *m.Set)
	}
	return hex.EncodeToString(b.Sum(nil))
}

// Again turns to another snapshot, which d describes, with these sections of the schema. Tables that are not complete are emptied; Kept are those
// that are, and each wants Renew.
func (t *Target) Again(ctx context.Context, d Description, pre, post string) error {
	return t.inside(ctx, func(conn *pgx.Conn) error {
		var was string
		if err := conn.QueryRow(ctx, "SELECT imprint FROM "+copying+".rest").Scan(&was); err != nil {
			return err
		}
		if was != imprint(d, pre, post) {
			return ErrOtherSchema
		}
		begun, err := names(ctx, conn, "SELECT relation FROM "+copying+".done WHERE relation <> '' GROUP BY relation HAVING count(*) < min(parts)")
		if err != nil {
			return err
		}
		sql := []string{
			"BEGIN", "INSERT INTO " + copying + ".kept SELECT relation FROM " + copying + ".done WHERE relation <> '' GROUP BY relation HAVING count(*) = min(parts)",
			"DELETE FROM " + copying + ".done", forgetLargeSQL,
		}
		for _, name := range begun {
			sql = append(sql, "TRUNCATE ONLY "+name)
		}
		for _, s := range d.Sequences {
			sql = append(sql, "ALTER SEQUENCE "+s.Name+" "+s.Shape)
		}
		return run(ctx, conn, strings.Join(append(sql, "COMMIT"), "; "))
	})
}

// Kept are the tables that are as an earlier snapshot showed them.
func (t *Target) Kept(ctx context.Context) (tables []string, err error) {
	err = t.inside(ctx, func(conn *pgx.Conn) (err error) {
		tables, err = names(ctx, conn, "SELECT relation FROM "+copying+".kept")
		return err
	})
	return tables, err
}

// Renew makes a kept table what the snapshot shows. pieces are those of the table, from number first on; theirs is what Source.Digest wrote of
// it, and fetch gives what Source.Rows writes. If most rows differ the table is emptied instead, and its pieces are to be copied like any: kept is false.
func (t *Target) Renew(ctx context.Context, first int, pieces []Piece, theirs io.Reader, fetch func(Piece, func(io.Reader) error) error) (kept bool, err error) {
	want, err := readDigest(theirs)
	if err != nil {
		return false, err
	}
	err = t.inside(ctx, func(conn *pgx.Conn) error {
		p := pieces[0]
		if err := run(ctx, conn, "BEGIN"); err != nil {
			return err
		}
		var text bytes.Buffer
		if _, err := conn.PgConn().CopyTo(ctx, &text, p.digestQuery().direct()); err != nil {
			return fmt.Errorf("read %s: %w", p.Table, err)
		}
		if err := run(ctx, conn, resetSQL); err != nil {
			return err
		}
		have, err := readDigest(&text)
		if err != nil {
			return err
		}
		p.Only = rowdigest.Differing(have, want)
		end := "DELETE FROM " + copying + ".kept WHERE relation = " + mtm.QuoteLiteral(p.Table) + "; COMMIT"
		if len(p.Only) > max(len(want), len(have))/2 {
			return run(ctx, conn, "TRUNCATE ONLY "+p.Table+"; "+end)
		}
		kept = true
		if len(p.Only) > 0 {
			if err := run(ctx, conn, "DELETE FROM ONLY "+p.Table+" WHERE "+p.rows().In(p.Only...), resetSQL); err != nil {
				return err
			}
			if err := fetch(p, func(r io.Reader) error { return copyIn(ctx, conn, p, r) }); err != nil {
				return err
			}
		}
		var done strings.Builder
		for i, piece := range pieces {
			done.WriteString(piece.doneSQL(first+i) + "; ")
		}
		return run(ctx, conn, done.String()+end)
	})
	return kept, err
}
