package verify

import (
	"context"
	"fmt"
	"math/bits"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"

	"mtm"
	"mtm/internal/base/pgpool"
	"mtm/internal/base/rowdigest"
)

const (
	keySeparator = "\x00" // which no text of PostgreSQL contains
	perBucket    = 512    // rows, about
	maxBuckets   = 1 << 16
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

// stream is the keys of some buckets with the hashes of their rows, in the order of the keys' hashes.
type stream struct {
	rows pgx.Rows
	keys int
	ok   bool // there is a row that was not taken
	hash int64
	key  string
	now  reading
}

// streamTypes are those of the columns of a stream.
func (t table) streamTypes() []string {
	return append([]string{"int8"}, slices.Repeat([]string{"text"}, 2+len(t.Key))...)
}

// numbers is an array constant.
func numbers(list []int64) string {
	texts := make([]string, len(list))
	for i, n := range list {
		texts[i] = strconv.FormatInt(n, 10)
	}
	return "'{" + strings.Join(texts, ",") + "}'"
}

func (v *verifier) openStream(ctx context.Context, i int, t table, buckets []int32) (*stream, error) {
	r := t.rows()
	var sql string
	if len(t.Key) == 0 {
		sql = fmt.Sprintf(`SELECT %s, count(*)::text, min(left(%s, %d)) FROM t WHERE %s GROUP BY 1 ORDER BY 1`,
			r.KeyHash(), r.Row, shownText, r.In(buckets...))
	} else {
		sql = fmt.Sprintf(`SELECT %s, %s::text, left(%s, %d), %s FROM t WHERE %s ORDER BY 1`,
			r.KeyHash(), r.Row.Hash(), r.Row, shownText, t.keyList(), r.In(buckets...))
	}
	rows, err := v.query(ctx, i, t, t.streamTypes(), sql)
	if err != nil {
		return nil, err
	}
	s := &stream{rows: rows, keys: len(t.Key)}
	return s, s.next()
}

// next reads a row.
func (s *stream) next() error {
	s.ok = s.rows.Next()
	if !s.ok {
		return s.rows.Err()
	}
	parts := make([]string, s.keys)
	to := []any{&s.hash, &s.now.version, &s.now.text}
	for i := range parts {
		to = append(to, &parts[i])
	}
	if err := s.rows.Scan(to...); err != nil {
		return err
	}
	if s.key = strings.Join(parts, keySeparator); s.keys == 0 {
		s.key = strconv.FormatInt(s.hash, 10)
		s.now.text = copies(s.now)
	}
	if !utf8.ValidString(s.key) && !pgpool.AnyBytes(s.rows.Conn().PgConn()) {
		return errGarbledKey
	}
	return nil
}

// copies is what is shown of a row of a table without a key; its version is how many there are.
func copies(r reading) string { return r.version + " × " + r.text }

func (s *stream) close() { s.rows.Close() }

// nextGroups takes from all streams the rows whose key has the smallest hash that any has.
func (v *verifier) nextGroups(streams []*stream) (groups []map[string]reading, end bool, err error) {
	end = true
	var smallest int64
	for _, s := range streams {
		if s.ok && (end || s.hash < smallest) {
			smallest, end = s.hash, false
		}
	}
	groups = make([]map[string]reading, len(streams))
	for i, s := range streams {
		groups[i] = map[string]reading{}
		for s.ok && s.hash == smallest && !end {
			groups[i][s.key] = s.now
			if err := s.next(); err != nil {
				return nil, false, v.onNode(i, err)
			}
		}
	}
	return groups, end, nil
}

// readRows gives what node i has under the given keys now.
func (v *verifier) readRows(ctx context.Context, i int, t table, keys []string) (map[string]reading, error) {
	var sql string
	if len(t.Key) == 0 {
		hashes := make([]int64, len(keys))
		for k, key := range keys {
			hashes[k], _ = strconv.ParseInt(key, 10, 64)
		}
		r := t.rows()
		sql = fmt.Sprintf(`SELECT %s, count(*)::text, min(left(%s, %d)) FROM t WHERE %[1]s = ANY (%[4]s) GROUP BY 1`,
			r.KeyHash(), r.Row, shownText, numbers(hashes))
	} else {
		t.Range, sql = "", t.lookUp(keys) // a node that sorts differently has some of the keys in another range
	}
	rows, err := v.query(ctx, i, t, t.streamTypes(), sql)
	if err != nil {
		return nil, err
	}
	s := &stream{rows: rows, keys: len(t.Key)}
	defer s.close()
	all := map[string]reading{}
	for {
		if err := s.next(); err != nil || !s.ok {
			return all, err
		}
		all[s.key] = s.now
	}
}

// lookUp is the query for rows by the text of their keys.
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
	r := t.rows()
	return fmt.Sprintf(`SELECT 0::int8, %s::text, left(%s, %d), %s FROM t JOIN unnest(%s) AS w (%s) ON %s`,
		r.Row.Hash(), r.Row, shownText, t.keyList(),
		strings.Join(arrays, ", "), strings.Join(names, ", "), strings.Join(equal, " AND "))
}
