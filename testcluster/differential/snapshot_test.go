package differential

import (
	"context"
	_ "embed"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// shownLines bounds the differences, and the rows of each, in a report.
const shownLines = 6

//go:embed testdata/definitions.sql
var definitionsSQL string

//go:embed testdata/lookups.sql
var lookupsSQL string

// unspecified is what the plain server has for a fact in which nodes may differ from it.
const unspecified = "unspecified"

// rowQueriesSQL writes for each table a query of its rows. Of a volatile column, the plain server can only tell whether it is NULL.
// A regclass whose table is gone counts as NULL.
const rowQueriesSQL = `
SELECT 'rows of ' || c.oid::regclass, format('SELECT ROW(%s)::text AS common, ROW(%s)::text AS among_nodes FROM ONLY %s',
  string_agg(format(CASE WHEN attname ~ '^v' THEN '%I IS NULL'
    WHEN atttypid = 'regclass'::regtype THEN '(SELECT oid::regclass FROM pg_class WHERE oid = %I)' ELSE '%I' END, attname), ', ' ORDER BY attnum),
  string_agg(quote_ident(attname), ', ' ORDER BY attnum) FILTER (WHERE attname ~ '^[kv]'), c.oid::regclass)
FROM pg_class c JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped
WHERE c.oid >= 16384 AND relkind IN ('r', 'm') AND relispopulated AND relpersistence <> 't' AND relnamespace::regnamespace::text NOT IN ('mtm', 'aged')
GROUP BY c.oid`

// fact is one definition, or a digest of one table's rows.
type fact struct {
	common     string // equal on the plain server and all nodes
	amongNodes string // equal on all nodes
	rowQuery   string // of a table: lists what was digested
}

// snapshot is the content of one server, read on a direct connection and without any code of mtm.
type snapshot struct {
	server string
	db     *pgx.Conn
	facts  map[string]fact
}

func takeSnapshot(ctx context.Context, server string, db *pgx.Conn, pinned pin) (snapshot, error) {
	s := snapshot{server: server, db: db, facts: map[string]fact{}}
	definitions, err := queryText(ctx, db, definitionsSQL)
	if err != nil {
		return s, fmt.Errorf("definitions of %s: %w", server, err)
	}
	for _, row := range definitions {
		s.facts[row[0]] = fact{common: row[1], amongNodes: row[2]}
	}
	if err := s.digestRows(ctx); err != nil {
		return s, fmt.Errorf("rows of %s: %w", server, err)
	}
	if err := s.lookUpRows(ctx, pinned); err != nil {
		return s, fmt.Errorf("indexes and partitions of %s: %w", server, err)
	}
	return s, nil
}

// lookUpRows reads the rows back through indexes and partitions, under the setting that they were written with.
func (s snapshot) lookUpRows(ctx context.Context, pinned pin) error {
	lookups, err := queryText(ctx, s.db, lookupsSQL)
	if err != nil {
		return err
	}
	queries := []string{"SET LOCAL " + pinned.String(), "SET LOCAL enable_seqscan = off", "SET LOCAL enable_bitmapscan = off"}
	first := len(queries)
	for _, lookup := range lookups {
		queries = append(queries, lookup[1])
	}
	results, err := s.db.PgConn().Exec(ctx, strings.Join(queries, ";")).ReadAll()
	if err != nil {
		return err
	}
	for i, lookup := range lookups {
		s.facts[lookup[0]] = fact{common: string(results[first+i].Rows[0][0])}
	}
	return nil
}

func (s snapshot) digestRows(ctx context.Context) error {
	tables, err := queryText(ctx, s.db, rowQueriesSQL)
	if err != nil || len(tables) == 0 {
		return err
	}
	var queries []string
	for _, table := range tables {
		queries = append(queries, `SELECT count(*) || ' rows, hash ' || coalesce(sum(hashtextextended(common, 0)), 0),
			'hash ' || coalesce(sum(hashtextextended(common || among_nodes, 0)), 0) FROM (`+table[1]+`) r`)
	}
	results, err := s.db.PgConn().Exec(ctx, strings.Join(queries, ";")).ReadAll()
	if err != nil {
		return err
	}
	for i, table := range tables {
		digest := results[i].Rows[0]
		s.facts[table[0]] = fact{common: string(digest[0]), amongNodes: string(digest[1]), rowQuery: table[1]}
	}
	return nil
}

// queryText runs a query whose columns are all text.
func queryText(ctx context.Context, db *pgx.Conn, sql string) ([][]string, error) {
	rows, _ := db.Query(ctx, sql) // CollectRows has the error
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (fields []string, _ error) {
		for _, field := range row.RawValues() {
			fields = append(fields, string(field))
		}
		return fields, nil
	})
}

// aspect is the part of a fact that a comparison is about.
type aspect struct {
	of  func(fact) string
	sql string // over a rowQuery
}

var (
	withPlain  = aspect{func(f fact) string { return f.common }, "common"}
	amongNodes = aspect{func(f fact) string { return f.amongNodes }, "common || among_nodes"}
)

// differences describes the first facts in which two snapshots differ.
func differences(ctx context.Context, a, b snapshot, in aspect) (found []string) {
	names := maps.Clone(a.facts)
	maps.Copy(names, b.facts)
	for _, name := range slices.Sorted(maps.Keys(names)) {
		x, inA := a.facts[name]
		y, inB := b.facts[name]
		switch {
		case len(found) == shownLines:
			return found
		case !inA:
			found = append(found, fmt.Sprintf("%s: on %s, not on %s", name, b.server, a.server))
		case !inB:
			found = append(found, fmt.Sprintf("%s: on %s, not on %s", name, a.server, b.server))
		case in.of(x) != in.of(y) && in.of(x) != unspecified:
			text := fmt.Sprintf("%s:\n  %s: %s\n  %s: %s", name, a.server, in.of(x), b.server, in.of(y))
			if x.rowQuery != "" {
				text += surplusRows(ctx, a, b, name, in) + surplusRows(ctx, b, a, name, in)
			}
			found = append(found, text)
		}
	}
	return found
}

// surplusRows describes the first rows of a table that a has more often than b.
func surplusRows(ctx context.Context, a, b snapshot, table string, in aspect) (text string) {
	count := map[string]int{}
	for sign, s := range map[int]snapshot{1: a, -1: b} {
		rows, err := queryText(ctx, s.db, "SELECT "+in.sql+" FROM ("+s.facts[table].rowQuery+") r")
		if err != nil {
			return fmt.Sprintf("\n  %s: %v", s.server, err)
		}
		for _, row := range rows {
			count[row[0]] += sign
		}
	}
	maps.DeleteFunc(count, func(_ string, n int) bool { return n <= 0 })
	for _, row := range slices.Sorted(maps.Keys(count))[:min(len(count), shownLines)] {
		text += fmt.Sprintf("\n  %d more on %s: %.200s", count[row], a.server, row)
	}
	return text
}
