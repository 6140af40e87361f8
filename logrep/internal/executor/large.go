package executor

import (
	"strconv"

	"mtm/logrep/payload"
)

// Large objects are applied as rows of their catalog tables. Each row that the origin removed must exist here, and no row that it added may. No user
// code runs for these rows.

const (
	applyLargeObjects = "SELECT FROM mtm.apply_large_objects($1::pg_catalog.jsonb)"

	// insertPages inserts pages of large objects. $1 is a frame's body, and the arrays give each page's object OID, its page number, and the start
	// and length of its data in $1.
	insertPages = `INSERT INTO pg_catalog.pg_largeobject SELECT p.oid::pg_catalog.oid, p.number, pg_catalog.substr($1::pg_catalog.bytea, p.start, p.length)
		FROM ROWS FROM (pg_catalog.unnest($2::pg_catalog.int8[]), pg_catalog.unnest($3::pg_catalog.int4[]), pg_catalog.unnest($4::pg_catalog.int4[]),
			pg_catalog.unnest($5::pg_catalog.int4[])) p (oid, number, start, length)`
)

// large applies a frame with changes of large objects: either payload.KindObjects or payload.KindPages.
func (t *applyTxn) large(f payload.Frame) error {
	if err := t.endHeld(); err != nil {
		return err
	}
	if f.Kind == payload.KindObjects {
		return t.send(t.statement(applyLargeObjects), [][]byte{f.Body}, sentStmt{})
	}
	pages, err := payload.ParsePages(f.Body)
	if err != nil {
		return err
	}
	var columns [4][]string
	for _, p := range pages {
		for i, n := range [...]int64{int64(p.OID), int64(p.Number), int64(p.From + 1), int64(p.To - p.From)} {
			columns[i] = append(columns[i], strconv.FormatInt(n, 10))
		}
	}
	params := [][]byte{f.Body}
	for _, column := range columns {
		params = append(params, textArray(column))
	}
	st := t.statement(insertPages)
	st.formats = []int16{1, 0, 0, 0, 0}
	return t.send(st, params, sentStmt{})
}
