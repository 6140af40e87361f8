package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/internal/compare/rowdigest"
	"mtm/internal/pg/pgpool"
)

// table is a replicated table that all nodes have, with the same columns.
type table struct {
	Name     string   // quoted, with its schema
	OID      uint32   // on the first node
	Columns  []string // quoted, in order, without the virtual ones: those store nothing
	Naming   []string // those of Columns whose type names an object, as regclass does
	Key      []string // quoted; none: rows are compared as a bag
	KeyTypes []string // of Key, if the key can be looked up by its index; else none
	Identity bool     // a repair pairs rows by Key
	Estimate int64    // of rows
	Pages    int64    // on the node that has most
	Plain    bool     // its plans evaluate no expression
	Excused  []bool   // by node: rows in which only these differ are passed over; may be nil
	Catalog  string   // not empty: it is a system catalog, and this select list gives Columns
	Range    string   // not empty: only the rows that meet this condition are compared
}

// continues reports whether t is what has become of an earlier table, or has taken its place.
func (t table) continues(earlier table) bool {
	return t.Name == earlier.Name || t.OID != 0 && t.OID == earlier.OID
}

// tablesSQL lists tables and matviews with what a table needs. The text form of a key is looked up by a
// cast to its type; that is done for types of pg_catalog only, where "=" is certainly the right one.
const tablesSQL = `SELECT format('%I.%I', n.nspname, c.relname), c.oid,
	(SELECT array_agg(format('%I', attname) ORDER BY attnum) FROM pg_attribute
		WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND attgenerated <> 'v'),
	ARRAY(SELECT format('%I', attname) FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND atttypid = ANY (ARRAY(
		WITH RECURSIVE naming AS (SELECT oid FROM pg_type WHERE typname BETWEEN 'regclass' AND 'regtype' AND oid < 10000
			UNION SELECT t.oid FROM pg_type t JOIN naming n ON n.oid IN (t.typbasetype, t.typelem)) TABLE naming))),
	coalesce(k.names, '{}'), CASE WHEN k.simple THEN k.types ELSE '{}' END, coalesce(k.identity, false),
	greatest(c.reltuples::bigint, pg_relation_size(c.oid) / 500), coalesce(pg_relation_size(c.oid), 0) / current_setting('block_size')::int,
	NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND num_nonnulls(indexprs, indpred) > 0)
		AND NOT EXISTS (SELECT FROM pg_statistic_ext WHERE stxrelid = c.oid AND 'e' = ANY (stxkind))
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
LEFT JOIN LATERAL (
	SELECT array_agg(format('%I', a.attname) ORDER BY p.n) AS names,
		array_agg(format('pg_catalog.%I', t.typname) ORDER BY p.n) AS types,
		bool_and(t.typnamespace = 'pg_catalog'::regnamespace AND t.typtype = 'b') AS simple, bool_and(key.identity) AS identity
	FROM (` + rowdigest.KeySQL + `) key, unnest(key.columns) WITH ORDINALITY AS p (att, n), pg_attribute a, pg_type t
	WHERE key.strict AND a.attrelid = c.oid AND a.attnum = p.att AND t.oid = a.atttypid
) k ON true
WHERE c.relkind IN ('r', 'm') AND c.relispopulated AND ` + rowdigest.ComparedSQL

// localSQL lists the tables that users have made local.
const localSQL = `SELECT format('%I.%I', n.nspname, c.relname)
	FROM mtm.local_tables l JOIN pg_class c ON c.oid = l.relid JOIN pg_namespace n ON n.oid = c.relnamespace`

// localTables are those of node i; none if that is not a node of a cluster.
func (v *verifier) localTables(ctx context.Context, i int) (map[string]bool, error) {
	local := map[string]bool{}
	var listed bool
	err := v.conns[i].QueryRow(ctx, `SELECT to_regclass('mtm.local_tables') IS NOT NULL`).Scan(&listed)
	if err != nil || !listed {
		return local, err
	}
	rows, err := v.conns[i].Query(ctx, localSQL)
	if err != nil {
		return nil, err
	}
	var name string
	_, err = pgx.ForEachRow(rows, []any{&name}, func() error { local[name] = true; return nil })
	return local, err
}

// readTables gives the tables of node i by name.
func (v *verifier) readTables(ctx context.Context, i int) (map[string]table, error) {
	local, err := v.localTables(ctx, i)
	if err != nil {
		return nil, err
	}
	rows, err := v.conns[i].Query(ctx, tablesSQL)
	if err != nil {
		return nil, err
	}
	all := map[string]table{}
	_, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (t table, err error) {
		err = row.Scan(&t.Name, &t.OID, &t.Columns, &t.Naming, &t.Key, &t.KeyTypes, &t.Identity, &t.Estimate, &t.Pages, &t.Plain)
		if slices.ContainsFunc(t.Key, func(c string) bool { return slices.Contains(t.Naming, c) }) { // see rowdigest.ByName
			t.Key, t.KeyTypes = nil, nil
		}
		if !local[t.Name] {
			all[t.Name] = t
		}
		return t, err
	})
	return all, err
}

// commonTables gives the tables that can be compared, in the order of their names: those that every node has. That
// a table, or a column of one, is missing somewhere is found by definitions.
func (v *verifier) commonTables(ctx context.Context) ([]table, error) {
	each := make([]map[string]table, len(v.conns))
	if err := v.each(func(i int) (err error) { each[i], err = v.readTables(ctx, i); return err }); err != nil {
		return nil, err
	}
	var common []table
next:
	for name := range union(each) {
		t := each[0][name]
		for _, of := range each[1:] {
			other, found := of[name]
			if !found || !slices.Equal(other.Columns, t.Columns) {
				continue next
			}
			if !slices.Equal(other.Key, t.Key) || !slices.Equal(other.KeyTypes, t.KeyTypes) {
				t.Key, t.KeyTypes = nil, nil
			}
			t.Estimate, t.Pages = max(t.Estimate, other.Estimate), max(t.Pages, other.Pages)
		}
		common = append(common, t)
	}
	slices.SortFunc(common, func(a, b table) int { return strings.Compare(a.Name, b.Name) })
	return common, nil
}

// tables compares the rows of all tables. A table that was altered or dropped in the midst is looked at again, under its
// new name too. One that was created meanwhile is not, or tables that come and go would use up the passes.
func (v *verifier) tables(ctx context.Context) error {
	large, err := v.largeTables(ctx)
	if err != nil {
		return err
	}
	var interrupted []table
	for pass := 1; ; pass++ {
		list, err := v.commonTables(ctx)
		if err != nil {
			return err
		}
		var again error
		due := interrupted
		interrupted = nil
		for _, t := range append(list, large...) {
			if pass > 1 && !slices.ContainsFunc(due, t.continues) {
				continue
			}
			compare := func() error { return v.readTable(ctx, t, func() error { return v.table(ctx, t) }) }
			err := compare()
			if pgpool.NeedsPath(err) {
				err = v.usualPath(ctx, compare)
			}
			if err != nil && changedUnderway(err) {
				again, interrupted = fmt.Errorf("table %s: %w", t.Name, err), append(interrupted, t)
				continue
			}
			if err != nil {
				return fmt.Errorf("table %s: %w", t.Name, err)
			}
		}
		if again == nil {
			return nil
		}
		if pass == maxPasses {
			return again
		}
	}
}

// usualPath runs f with the search_path with which sessions begin, on the nodes where the session reads with its own rights.
func (v *verifier) usualPath(ctx context.Context, f func() error) error {
	set := func(sql string) error {
		return v.each(func(i int) (err error) {
			if !v.readers[i].Shields() {
				_, err = v.conns[i].Exec(ctx, sql)
			}
			return err
		})
	}
	if err := set("RESET search_path"); err != nil {
		return err
	}
	return errors.Join(f(), set("SET search_path = pg_catalog"))
}

// table compares the rows of one table. Rows that differ at the first look are followed; if there are more than can be
// followed at once and all of them settle, the table is looked at once more.
func (v *verifier) table(ctx context.Context, t table) error {
	v.Progress("comparing %s", t.Name)
	for pass := 1; ; pass++ {
		buckets, rows, err := v.differingBuckets(ctx, t)
		if err != nil {
			return err
		}
		var open []*watched
		more := false
		if len(buckets) > 0 {
			if open, more, err = v.differingRows(ctx, t, buckets); err != nil {
				return err
			}
		}
		different, undecided, err := v.settle(ctx, open, func(i int, keys []string) (map[string]reading, error) {
			return v.readRows(ctx, i, t, keys)
		})
		if err != nil {
			return err
		}
		if more && len(different) == 0 && pass < maxPasses {
			continue
		}
		v.result.Tables++
		v.result.Rows += rows
		if more || len(different) > 0 || len(undecided) > 0 {
			v.result.Differing = append(v.result.Differing, t.found(different, undecided, more))
		}
		return nil
	}
}

func (t table) found(different, undecided []*watched, more bool) Table {
	out := Table{Name: t.Name, More: more}
	add := func(list []*watched, open bool) {
		for _, w := range list {
			d := w.difference("row", open)
			d.Name = t.keyText(w.key)
			out.Rows = append(out.Rows, d)
		}
	}
	add(different, false)
	add(undecided, true)
	return out
}

// keyText prints a key as (a, b) = (1, 2); a row without a key by its hash.
func (t table) keyText(key string) string {
	if len(t.Key) == 0 {
		return "of hash " + key
	}
	return fmt.Sprintf("(%s) = (%s)", strings.Join(t.Key, ", "), strings.Join(strings.Split(key, keySeparator), ", "))
}

// differingBuckets gives the buckets of keys whose digests are not the same on all nodes, and how many rows the first
// node has.
func (v *verifier) differingBuckets(ctx context.Context, t table) (differ []int32, rows int64, err error) {
	each := make([]map[int32]digest, len(v.conns))
	err = v.each(func(i int) (err error) { each[i], err = v.digests(ctx, i, t); return err })
	if err != nil {
		return nil, 0, err
	}
	for _, d := range each[0] {
		rows += d.rows
	}
	return rowdigest.Differing(unexcused(t, each)...), rows, nil
}

// unexcused leaves out what the excused nodes have.
func unexcused[T any](t table, each []T) (rest []T) {
	for i, one := range each {
		if t.Excused == nil || !t.Excused[i] {
			rest = append(rest, one)
		}
	}
	return rest
}

// differingRows gives the rows of these buckets that are not the same everywhere, at most Rows of them.
func (v *verifier) differingRows(ctx context.Context, t table, buckets []int32) (open []*watched, more bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	merge := rowdigest.Merge[shownRow]{Scans: make([]*rowdigest.Scan[shownRow], len(v.conns)), Order: func(a, b shownRow) int { return cmp.Compare(a.hash, b.hash) }}
	results := make([]pgx.Rows, len(v.conns))
	defer func() {
		for _, rows := range results {
			if rows != nil {
				rows.Close()
			}
		}
	}()
	err = v.each(func(i int) (err error) {
		results[i], err = v.queryRows(ctx, i, t, "WHERE "+t.rows().In(buckets...))
		merge.Scans[i] = rowdigest.NewScan(func(context.Context) ([]shownRow, error) {
			batch, err := t.nextRows(results[i], rowsPerBatch)
			return batch, v.onNode(i, err)
		})
		return err
	})
	now := time.Now()
	for err == nil {
		var rows [][]shownRow
		if rows, err = merge.Next(ctx); rows == nil {
			break
		}
		groups := make([]map[string]reading, len(rows))
		for i := range rows {
			groups[i] = byKey(rows[i])
		}
		for key := range union(groups) {
			at := pick(groups, key)
			if same(unexcused(t, at)) {
				continue
			}
			if more = len(open) == v.Rows; more {
				return open, more, nil
			}
			open = append(open, newWatched(key, at, now))
		}
	}
	return open, more, err
}
