package verify

import (
	"context"
	"fmt"
	"math"
	"math/bits"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"

	"mtm/internal/compare/rowdigest"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
)

const (
	keySeparator = "\x00" // which no text of PostgreSQL contains
	perBucket    = 512    // rows, about
	maxBuckets   = 1 << 16
	rowsPerBatch = 100
	shownText    = 300 // characters of a row that a difference shows
)

// digest is what a node has in one bucket.
type digest struct {
	rows int64
	sum  string
}

// rows describes the rows of t, for a query that calls it t.
func (t table) rows() rowdigest.Rows {
	r := rowdigest.Rows{Row: t.textOf(t.Columns), Buckets: min(maxBuckets, 1<<bits.Len64(uint64(max(t.Estimate, 1)/perBucket)))}
	if len(t.Key) > 0 {
		r.Key = t.textOf(t.Key)
	}
	return r
}

// textOf is the text by which these columns are compared.
func (t table) textOf(columns []string) rowdigest.Text {
	list := make([]string, len(columns))
	for i, c := range columns {
		list[i] = "t." + c
		if slices.Contains(t.Naming, c) {
			list[i] = rowdigest.ByName(list[i])
		}
	}
	return rowdigest.TextOf(list...)
}

// keyList is the list of expressions of the key's columns as text, with names k0, k1, ….
func (t table) keyList() string {
	list := make([]string, len(t.Key))
	for i, k := range t.Key {
		list[i] = fmt.Sprintf("%s AS k%d", t.keyAsText(k), i)
	}
	return strings.Join(list, ", ")
}

// keyAsText is the expression for the text of a key's column. The owner of a type can give it a cast to text, but no output function.
func (t table) keyAsText(column string) string {
	if len(t.KeyTypes) > 0 {
		return "t." + column + "::text"
	}
	return "concat(t." + column + ")"
}

// digests gives what node i has in each bucket.
func (v *verifier) digests(ctx context.Context, i int, t table) (map[int32]digest, error) {
	rows, err := v.query(ctx, i, t, []string{"int4", "int8", "text"}, "SELECT "+t.rows().Digests()+" FROM t GROUP BY 1")
	if err != nil {
		return nil, err
	}
	all := map[int32]digest{}
	var bucket int32
	var d digest
	_, err = pgx.ForEachRow(rows, []any{&bucket, &d.rows, &d.sum}, func() error { all[bucket] = d; return nil })
	return all, err
}

// shownRow is a row as a node shows it. In a table without a key, it stands for all its copies, and its version is how many there are.
type shownRow struct {
	hash int64 // of the key
	key  string
	reading
}

// queryRows asks node i for shownRows, in the order of their hashes. rest follows "FROM t", and selects them.
func (v *verifier) queryRows(ctx context.Context, i int, t table, rest string) (pgx.Rows, error) {
	r := t.rows()
	sql := fmt.Sprintf("SELECT %s, count(*)::text, min(left(%s, %d)) FROM t %s GROUP BY 1", r.KeyHash(), r.Row, shownText, rest)
	if len(t.Key) > 0 {
		sql = fmt.Sprintf("SELECT %s, %s::text, left(%s, %d), %s FROM t %s", r.KeyHash(), r.Row.Hash(), r.Row, shownText, t.keyList(), rest)
	}
	return v.query(ctx, i, t, append([]string{"int8"}, slices.Repeat([]string{"text"}, 2+len(t.Key))...), sql+" ORDER BY 1")
}

// nextRows reads up to so many rows of queryRows.
func (t table) nextRows(rows pgx.Rows, limit int) (batch []shownRow, _ error) {
	for len(batch) < limit && rows.Next() {
		var row shownRow
		parts, to := make([]string, len(t.Key)), []any{&row.hash, &row.version, &row.text}
		for i := range parts {
			to = append(to, &parts[i])
		}
		if err := rows.Scan(to...); err != nil {
			return nil, err
		}
		if row.key = strings.Join(parts, keySeparator); len(t.Key) == 0 {
			row.key, row.text = strconv.FormatInt(row.hash, 10), row.version+" × "+row.text
		}
		if !utf8.ValidString(row.key) && !pgpool.AnyBytes(rows.Conn().PgConn()) {
			return nil, errGarbledKey
		}
		batch = append(batch, row)
	}
	return batch, rows.Err()
}

func byKey(rows []shownRow) map[string]reading {
	all := make(map[string]reading, len(rows))
	for _, row := range rows {
		all[row.key] = row.reading
	}
	return all
}

// readRows gives what node i has under the given keys now.
func (v *verifier) readRows(ctx context.Context, i int, t table, keys []string) (map[string]reading, error) {
	var rest string
	if len(t.Key) == 0 {
		rest = "WHERE " + t.rows().KeyHash() + " = ANY ('{" + strings.Join(keys, ",") + "}')" // nextRows has printed those numbers
	} else {
		t.Range, rest = "", t.lookUp(keys) // a node that sorts differently has some of the keys in another range
	}
	rows, err := v.queryRows(ctx, i, t, rest)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	all, err := t.nextRows(rows, math.MaxInt)
	return byKey(all), err
}

// lookUp is the join that selects rows by the text of their keys.
func (t table) lookUp(keys []string) string {
	columns := make([][]string, len(t.Key))
	for _, key := range keys {
		for c, part := range strings.Split(key, keySeparator) {
			columns[c] = append(columns[c], mtm.QuoteLiteral(part))
		}
	}
	var arrays, names, equal []string
	for c := range t.Key {
		arrays = append(arrays, "ARRAY["+strings.Join(columns[c], ", ")+"]::text[]")
		names = append(names, fmt.Sprintf("w%d", c))
		if len(t.KeyTypes) > 0 {
			equal = append(equal, fmt.Sprintf("t.%s = w.w%d::%s", t.Key[c], c, t.KeyTypes[c]))
		} else {
			equal = append(equal, fmt.Sprintf(`%s COLLATE "C" = w.w%d COLLATE "C"`, t.keyAsText(t.Key[c]), c))
		}
	}
	return fmt.Sprintf("JOIN unnest(%s) AS w (%s) ON %s", strings.Join(arrays, ", "), strings.Join(names, ", "), strings.Join(equal, " AND "))
}
