package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"mtm/internal/compare/damage"
	"mtm/internal/compare/rowdigest"
)

// This file reads a table of a foreign key on all nodes, and finds the version of each row that a repair would leave. A node abstains if it
// has the table with other columns, or cannot read it.

// errUnreadable is the error of a scan of parents from which all nodes abstain.
var errUnreadable = errors.New("no node can read the table")

// keyTable is a table of one side of a key.
type keyTable struct {
	table
	of     side
	nodes  []int  // the positions of those that have it
	choice Choice // nil: it is not changed
}

// table describes one. Of a table that is not changed, only the key's columns matter, so it may also be one that is not replicated.
func (k *Keys) table(name string, key *ForeignKey, of side) keyTable {
	model, replicated := k.tables[k.model][name]
	t := keyTable{table: model, of: of, choice: k.choices[name]}
	if !t.Identity { // the vote then takes each row as a whole
		t.Key, t.KeyTypes = nil, nil
	}
	if t.choice == nil || !replicated {
		t.table, t.choice = table{Name: name, Plain: model.Plain}, nil
		for _, c := range key.Columns {
			column, _ := c.of(of)
			t.Columns = append(t.Columns, column)
		}
	}
	for i, tables := range k.tables {
		if slices.Equal(tables[name].Columns, model.Columns) {
			t.nodes = append(t.nodes, i)
		}
	}
	return t
}

// onEach runs read on the nodes that have t, and returns the positions of those that do not abstain.
func (k *Keys) onEach(ctx context.Context, t keyTable, read func(i int) error) (nodes []int, _ error) {
	succeeded := make([]bool, len(k.tables))
	err := k.v.each(func(i int) error {
		if !slices.Contains(t.nodes, i) {
			return nil
		}
		if _, err := k.v.conns[i].Exec(ctx, "SAVEPOINT reading"); err != nil {
			return err
		}
		err, end := read(i), "RELEASE reading"
		if succeeded[i] = err == nil; err != nil {
			if evidence, _ := t.evidence(err); evidence == damage.None {
				return err
			}
			end = "ROLLBACK TO reading; " + end
		}
		_, err = k.v.conns[i].Exec(ctx, end)
		return err
	})
	return slices.DeleteFunc(slices.Clone(t.nodes), func(i int) bool { return !succeeded[i] }), err
}

// differing gives a WHERE clause that selects at least the rows that differ; empty if none does. all: no node has abstained.
func (k *Keys) differing(ctx context.Context, t keyTable) (where string, all bool, _ error) {
	each := make([]map[int32]digest, len(k.tables))
	nodes, err := k.onEach(ctx, t, func(i int) (err error) { each[i], err = k.v.digests(ctx, i, t.table); return err })
	var read []map[int32]digest
	for _, i := range nodes {
		read = append(read, each[i])
	}
	if buckets := rowdigest.Differing(read...); len(buckets) > 0 {
		where = "WHERE " + t.rows().In(buckets...)
	}
	return where, len(nodes) == len(k.tables), err
}

// versions is what the nodes have under one key of a table.
type versions struct {
	item     int
	nodes    []int      // the positions of those that do not abstain
	values   [][]string // by nodes
	standing []string   // the values after the repair, on any node
}

func (g versions) holders() (nodes []int) {
	for at, i := range g.nodes {
		if len(g.values[at]) > 0 {
			nodes = append(nodes, i)
		}
	}
	return nodes
}

// changed gives the values that a node's child gets, or that its parent loses.
func (g versions) changed(of side) (values []string) {
	for _, now := range g.values {
		from, without := g.standing, now
		if of == asParent {
			from, without = now, g.standing
		}
		values = append(values, slices.DeleteFunc(slices.Clone(from), func(value string) bool { return slices.Contains(without, value) })...)
	}
	return values
}

// keyRow is a row of a scan.
type keyRow struct {
	Item     int
	Key, Row int64 // hashes
	Value    string
}

func (r keyRow) compare(other keyRow) int {
	return cmp.Or(cmp.Compare(r.Item, other.Item), cmp.Compare(r.Key, other.Key))
}

// cursor scans one that is declared, and closes it at its end. Other scans may run between its fetches.
func cursor(conn *pgx.Conn, name string) *rowdigest.Scan[keyRow] {
	closed := false
	return rowdigest.NewScan(func(ctx context.Context) ([]keyRow, error) {
		if closed {
			return nil, nil
		}
		rows, _ := conn.Query(ctx, fmt.Sprintf("FETCH %d FROM %s", valuesPerBatch, name))
		batch, err := pgx.CollectRows(rows, pgx.RowToStructByPos[keyRow])
		if closed = len(batch) < valuesPerBatch; closed && err == nil {
			_, err = conn.Exec(ctx, "CLOSE "+name)
		}
		return batch, err
	})
}

// scan calls visit for each item and key, among the rows that rest selects. item and value are expressions, and rest follows "FROM t".
func (k *Keys) scan(ctx context.Context, t keyTable, item, value, rest string, visit func(versions) error) error {
	k.cursors++
	name, cursors := fmt.Sprint("scan_", k.cursors), make([]*rowdigest.Scan[keyRow], len(k.tables))
	sql := fmt.Sprintf("SELECT DISTINCT %s::int8, %s, %s, %s FROM t %s ORDER BY 1, 2, 3", item, t.rows().KeyHash(), t.rows().Row.Hash(), value, rest)
	nodes, err := k.onEach(ctx, t, func(i int) error {
		rows, err := k.v.queryAfter(ctx, i, "DECLARE "+name+" NO SCROLL CURSOR FOR ", t.table, []string{"int8", "int8", "int8", "text"}, sql)
		if err != nil {
			return err
		}
		if rows.Close(); rows.Err() != nil {
			return rows.Err()
		}
		cursors[i] = cursor(k.v.conns[i], name)
		_, err = cursors[i].Peek(ctx) // the sort reads the whole table, so damage shows here
		return err
	})
	if err == nil && len(nodes) == 0 && t.of == asParent && item != "0" {
		return errUnreadable
	}
	merge := rowdigest.Merge[keyRow]{Order: keyRow.compare}
	for _, i := range nodes {
		merge.Scans = append(merge.Scans, cursors[i])
	}
	for err == nil {
		var rows [][]keyRow
		if rows, err = merge.Next(ctx); rows == nil {
			break
		}
		err = visit(t.versionsOf(nodes, rows))
	}
	return err
}

// versionsOf takes the rows that each of the nodes has with one item and key.
func (t keyTable) versionsOf(nodes []int, rows [][]keyRow) versions {
	g, hashes := versions{nodes: nodes, values: make([][]string, len(nodes))}, make([][]int64, len(nodes))
	for at := range nodes {
		for _, row := range rows[at] {
			g.item, g.values[at], hashes[at] = row.Item, append(g.values[at], row.Value), append(hashes[at], row.Row)
		}
	}
	g.standing = slices.Concat(g.values...)
	if t.choice != nil {
		if at := t.choice(nodes, hashes, len(t.Key) == 0); at >= 0 {
			g.standing = g.values[at]
		}
	}
	return g
}
