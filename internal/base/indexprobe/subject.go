// Package indexprobe finds the rows of one PostgreSQL that their index or partition does not find, and the settings under which there are none.
//
// PostgreSQL believes a function that is declared IMMUTABLE, although it may depend on the session's time zone, say. Nothing records the settings
// under which an index entry was computed. But they can be tried: each row's key is computed anew, and looked up in the index.
//
// A probe is one statement, so concurrent writes do not disturb it. It changes nothing, and never runs an ordinary role's code as a superuser.
package indexprobe

import (
	"context"
	_ "embed"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
)

//go:embed subjects.sql
var subjectsSQL string

// Subject is an index or a partition. Names are quoted, and have their schema.
type Subject struct {
	Name       string
	Table      string
	Schema     string
	Owner      uint32 // of the table
	Bytes      int64  // of the table
	Method     string // "btree"; empty: it is a partition
	Unique     bool
	Computed   bool     // it has expressions, which may depend on settings
	Condition  string   // that the rows of an index meet
	Keys       []string // expressions
	Collations []string // a COLLATE clause for each key, or empty
	Operators  []string // the equality of each key; none: the index cannot be asked for a key
}

// IsPartition reports whether it is one, and no index.
func (s Subject) IsPartition() bool { return s.Method == "" }

// CanProbe reports whether Prober.Probe works for it: for partitions, and for indexes with their types' usual equality.
// Lookups in other kinds than B-tree and hash are slow, so those must also have an expression.
func (s Subject) CanProbe() bool { return s.IsPartition() || len(s.Operators) > 0 }

// Subjects lists those of all logged tables that have pages, smallest first; with a name, only that one.
func (p *Prober) Subjects(ctx context.Context, name string) ([]Subject, error) {
	var all []Subject
	err := pgx.BeginFunc(ctx, p.conn, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, printing.SQL())
		if err == nil {
			rows, _ := tx.Query(ctx, subjectsSQL, name)
			all, err = pgx.CollectRows(rows, pgx.RowToStructByPos[Subject])
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("list indexes and partitions: %w", err)
	}
	return all, nil
}

// Rows chooses the rows of a table. The zero value is all.
type Rows struct {
	First int    // so many
	At    string // a tid[]

	FromPage, Pages int64 // those in so many pages
}

func (r Rows) inPages() string {
	return fmt.Sprintf("ctid >= '(%d,0)' AND ctid < '(%d,0)'", r.FromPage, r.FromPage+r.Pages)
}

// from is a FROM clause that uses no index: a sample scan reads the heap whatever the planner's settings.
func (r Rows) from(table, condition string) string {
	if r.At != "" {
		return fmt.Sprintf("FROM ONLY %s WHERE ctid = ANY ('%s'::tid[]) AND coalesce(%s, false)", table, r.At, condition)
	}
	if r.Pages > 0 {
		return fmt.Sprintf("FROM ONLY %s WHERE %s AND coalesce(%s, false)", table, r.inPages(), condition)
	}
	sql := fmt.Sprintf("FROM ONLY %s TABLESAMPLE SYSTEM (100) WHERE %s", table, condition)
	if r.First > 0 {
		sql += fmt.Sprintf(" LIMIT %d", r.First)
	}
	return sql
}

// faultsSQL gives the JSON of Faults, from a query with one row for each key: its text, its lost rows, and its surplus rows.
// By a name that begins with _mtm_, advise tells these queries from an application's.
const faultsSQL = `SELECT (WITH bad AS MATERIALIZED (SELECT * FROM (%s OFFSET 0) _mtm_keys (key, lost, surplus) WHERE cardinality(lost) + cardinality(surplus) > 0)
	SELECT json_build_object('Lost', sum(cardinality(lost)), 'Duplicates', sum(cardinality(surplus)), 'Example', left(min(key::text COLLATE "C"), 200),
		'Digest', sum(hashtext(key::text COLLATE "C")), 'At', ARRAY(SELECT (lost || surplus)[1] FROM bad LIMIT 50)::text)::text FROM bad)`

func (s Subject) probeSQL(rows Rows) string {
	if s.IsPartition() {
		return fmt.Sprintf(faultsSQL, "SELECT ROW("+s.Table+".*), ARRAY[ctid], '{}'::tid[] "+rows.from(s.Table, "("+s.Condition+") IS FALSE"))
	}
	var computed, names, matches []string
	for i, key := range s.Keys {
		name := fmt.Sprintf(`"mtm rows".k%d`, i)
		computed = append(computed, fmt.Sprintf("COALESCE(%s)%s AS k%d", key, s.Collations[i], i)) // a whole row would be expanded
		names = append(names, name)
		matches = append(matches, fmt.Sprintf("%s %s %s%s", key, s.Operators[i], name, s.Collations[i]))
	}
	if rows.Pages > 0 && !s.Unique { // a key may have most rows of the table
		matches = append(matches, "coalesce("+rows.inPages()+", false)")
	}
	return fmt.Sprintf(faultsSQL, fmt.Sprintf(`SELECT ROW(%[1]s), CASE WHEN places = found THEN '{}' ELSE ARRAY(SELECT unnest(places) EXCEPT SELECT unnest(found)) END,
			CASE WHEN %[5]t AND (places <> found OR cardinality(places) > 1) THEN (ARRAY(SELECT unnest(places) UNION SELECT unnest(found) ORDER BY 1))[2:] ELSE '{}' END
		FROM (SELECT *, ARRAY(SELECT ctid FROM ONLY %[2]s WHERE %[3]s AND %[4]s) AS found
			FROM (SELECT %[1]s, array_agg(ctid) AS places FROM (SELECT ctid, %[6]s %[7]s OFFSET 0) "mtm rows" WHERE num_nulls(%[1]s) = 0 GROUP BY %[1]s) "mtm rows"
			OFFSET 0) "mtm rows"`,
		strings.Join(names, ", "), s.Table, s.Condition, strings.Join(matches, " AND "), s.Unique, strings.Join(computed, ", "), rows.from(s.Table, s.Condition)))
}

// valuesSQL gives a digest of what it computes. That is of the binary form, since the text of equal values depends on settings.
func (s Subject) valuesSQL(rows Rows) string {
	return fmt.Sprintf("SELECT concat(sum(hashtext(encode(record_send(v), 'hex')))) FROM (SELECT ROW(%s) AS v %s) _mtm_values",
		strings.Join(append([]string{"ctid"}, s.Keys...), ", "), rows.from(s.Table, s.Condition))
}
