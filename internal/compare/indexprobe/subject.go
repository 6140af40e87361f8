// Package indexprobe finds the rows of one PostgreSQL that their index or partition does not find, and the settings under which there are none.
// It also finds the entries of a B-tree that lead to the wrong row.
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
	"strconv"

	"github.com/jackc/pgx/v5"

	"mtm/internal/compare/printed"
	"mtm/internal/mtm"
)

//go:embed subjects.sql
var subjectsSQL string

// Subject is an index or a partition. Names are quoted, and have their schema.
type Subject struct {
	Name       string
	Table      string
	OID        uint32 // of the table
	Owner      uint32 // of the table
	Bytes      int64  // of the table
	Method     string // "btree", or "toast" for the index of a TOAST table, whose Name is no SQL; empty: it is a partition
	Unique     bool
	Computed   bool           // it has expressions, which may depend on settings
	WholeRow   bool           // an expression takes the table's row, and so needs the table's own name
	Condition  printed.Text   // that its rows meet
	Keys       []printed.Text // the expressions of an index, or the columns of a partition
	Collations []string       // a COLLATE clause for each key, or empty
	Operators  []string       // the equality of each key; none: the index cannot be asked for a key
	Order      []string       // of a B-tree: what follows each key in ORDER BY, so that the first ascends
	Bounds     []string       // of a B-tree: the operators > and <= of its first key
	Stored     []string       // the columns that an index has as they are
	Plain      bool           // an index, on a table whose plans evaluate no expression
	Index      uint32         // its OID
}

// IsToast reports whether it is the index of a table's TOAST data.
func (s Subject) IsToast() bool { return s.Method == "toast" }

// IsPartition reports whether it is one, and no index.
func (s Subject) IsPartition() bool { return s.Method == "" }

// CanProbe reports whether Prober.Probe works for it: for partitions, and for indexes with their types' usual equality.
// Lookups in other kinds than B-tree and hash are slow, so those must also have an expression.
func (s Subject) CanProbe() bool { return s.IsPartition() || len(s.Operators) > 0 }

// Subjects lists those of all logged tables that have pages, smallest first; with a name, only that one.
func (p *Prober) Subjects(ctx context.Context, name string) ([]Subject, error) {
	var all []Subject
	err := pgx.BeginFunc(ctx, p.conn, func(pgx.Tx) (err error) {
		all, err = p.list(ctx, name, nil)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("list indexes and partitions: %w", err)
	}
	return all, nil
}

// list needs a transaction, in which it changes settings.
func (p *Prober) list(ctx context.Context, name string, table *string) ([]Subject, error) {
	if _, err := p.conn.Exec(ctx, printing.SQL()); err != nil {
		return nil, err
	}
	rows, _ := p.conn.Query(ctx, subjectsSQL, pgx.QueryExecModeExec, name, table)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[Subject])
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

// source is the table in a query of printed.Reader.
func (s Subject) source() printed.Text {
	if s.WholeRow {
		return printed.Plain("ONLY " + s.Table)
	}
	return printed.Plain("t")
}

// from is a FROM clause that uses no index: it reads by address, and coalesce hides the condition from a partial index.
func (r Rows) from(table, condition printed.Text) printed.Text {
	places, limit := "ctid >= '(0,0)'", ""
	switch {
	case r.At != "":
		places = "ctid = ANY (" + mtm.QuoteLiteral(r.At) + "::tid[])"
	case r.Pages > 0:
		places = r.inPages()
	case r.First > 0:
		limit = fmt.Sprintf(" LIMIT %d", r.First)
	}
	return printed.Format("FROM %s WHERE %s AND coalesce(%s, false)%s", table, printed.Plain(places), condition, printed.Plain(limit))
}

// faultsSQL gives the JSON of Faults, from a query with one row for each key: its text, its lost rows, and its surplus rows.
// By a name that begins with _mtm_, advise tells these queries from an application's.
const faultsSQL = `SELECT (WITH bad AS MATERIALIZED (SELECT * FROM (%s OFFSET 0) _mtm_keys (key, lost, surplus) WHERE cardinality(lost) + cardinality(surplus) > 0)
	SELECT json_build_object('Lost', sum(cardinality(lost)), 'Duplicates', sum(cardinality(surplus)), 'Example', left(min(key::text COLLATE "C"), 200),
		'Digest', sum(hashtext(key::text COLLATE "C")), 'At', ARRAY(SELECT (lost || surplus)[1] FROM bad LIMIT 50)::text)::text FROM bad)`

const lookupSQL = `SELECT ROW(%[1]s), CASE WHEN places = found THEN '{}' ELSE ARRAY(SELECT unnest(places) EXCEPT SELECT unnest(found)) END,
		CASE WHEN %[5]s AND (places <> found OR cardinality(places) > 1) THEN (ARRAY(SELECT unnest(places) UNION SELECT unnest(found) ORDER BY 1))[2:] ELSE '{}' END
	FROM (SELECT *, ARRAY(SELECT ctid FROM %[2]s WHERE %[3]s AND %[4]s) AS found
		FROM (SELECT %[1]s, array_agg(ctid) AS places FROM (SELECT ctid, %[6]s %[7]s OFFSET 0) "mtm rows" WHERE num_nulls(%[1]s) = 0 GROUP BY %[1]s) "mtm rows"
		OFFSET 0) "mtm rows"`

func (s Subject) probeSQL(rows Rows) printed.Text {
	if s.IsPartition() {
		misplaced := rows.from(s.source(), printed.Format("(%s) IS FALSE", s.Condition))
		return printed.Format(faultsSQL, printed.Format("SELECT ROW(%s), ARRAY[ctid], '{}'::tid[] %s", printed.Join(s.Keys, ", "), misplaced))
	}
	var computed, names, matches []printed.Text
	for i, key := range s.Keys {
		column, collation := printed.Plain(fmt.Sprintf("k%d", i)), printed.Plain(s.Collations[i])
		name := printed.Format(`"mtm rows".%s`, column)
		computed = append(computed, printed.Format("COALESCE(%s)%s AS %s", key, collation, column)) // a whole row would be expanded
		names = append(names, name)
		matches = append(matches, printed.Format("%s %s %s%s", key, printed.Plain(s.Operators[i]), name, collation))
	}
	if rows.Pages > 0 && !s.Unique { // a key may have most rows of the table
		matches = append(matches, printed.Plain("coalesce("+rows.inPages()+", false)"))
	}
	return printed.Format(faultsSQL, printed.Format(lookupSQL, printed.Join(names, ", "), s.source(), s.Condition, printed.Join(matches, " AND "),
		printed.Plain(strconv.FormatBool(s.Unique)), printed.Join(computed, ", "), rows.from(s.source(), s.Condition)))
}

// valuesSQL gives a digest of what it computes. That is of the binary form, since the text of equal values depends on settings.
func (s Subject) valuesSQL(rows Rows) printed.Text {
	values := []printed.Text{printed.Plain("ctid")}
	if !s.IsPartition() {
		values = append(values, s.Keys...)
	}
	return printed.Format("SELECT concat(sum(hashtext(encode(record_send(v), 'hex')))) FROM (SELECT ROW(%s) AS v %s) _mtm_values",
		printed.Join(values, ", "), rows.from(s.source(), s.Condition))
}
