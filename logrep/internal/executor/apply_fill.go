package executor

import (
	"fmt"
	"regexp"
	"strings"

	"mtm/internal/mtm"
	"mtm/internal/text/anybytes"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/textform"
	"mtm/logrep/payload"
	"mtm/logrep/pgoutput"
)

// rowsMessage is the content of a logical message "mtm.rows": rows that a DDL statement computed at its origin, and that take the
// place of what its text makes here. With First, all that is there goes before.
type rowsMessage struct {
	Head struct {
		V         int                `json:"v"` // 1
		Schema    string             `json:"schema"`
		Name      string             `json:"name"`
		View      bool               `json:"view"` // it is a materialized view
		Columns   []sentColumn       `json:"columns"`
		Generated []sentColumn       `json:"generated"` // the stored ones; a payload of release 0.3.0 or earlier has none
		Settings  map[string]*string `json:"settings"`  // that its indexes may read, beside those of the statement
	} `json:"head"`
	First     bool        `json:"first"`
	Rows      [][]*string `json:"rows"`      // as the types' output functions write them
	Generated [][]*string `json:"generated"` // for each of Rows
}

// sentColumn is a column of a rowsMessage.
type sentColumn struct {
	Name string `json:"name"`
	Type uint32 `json:"type"` // OID at the origin
}

// missingMessage is the content of a logical message "mtm.missing": what a column that was added holds in the rows that were there before.
type missingMessage struct {
	V      int    `json:"v"` // 1
	Schema string `json:"schema"`
	Name   string `json:"name"`
	Column string `json:"column"`
	Value  string `json:"value"` // an array of one; "": NULL
}

// fill takes rows over. Nothing but REFRESH writes to a materialized view: it is a table meanwhile, for this transaction only.
// It is marked as being rewritten, with its TOAST table, so that no publication sends its rows as those of a table.
func (t *applyTxn) fill(content []byte) error {
	var m rowsMessage
	if err := anybytes.Unmarshal(content, &m); err != nil {
		return fmt.Errorf("%w: %s: %v", payload.ErrPayload, payload.PrefixRows, err)
	}
	r := pgoutput.Relation{Schema: m.Head.Schema, Name: m.Head.Name}
	for _, c := range m.Head.Columns {
		r.Columns = append(r.Columns, pgoutput.Column{Name: c.Name, Type: c.Type})
	}
	rel := newApplyRel(r, 0)
	rel.quirk = t.quirks[rel.name]
	became := func(what string) string {
		return "UPDATE pg_catalog.pg_class SET " + what + " WHERE oid = pg_catalog.to_regclass(" + mtm.QuoteLiteral(rel.name) + ")"
	}
	toastBecame := func(what string) string {
		return "UPDATE pg_catalog.pg_class SET " + what + " WHERE oid = (SELECT reltoastrelid FROM pg_catalog.pg_class WHERE oid = pg_catalog.to_regclass(" +
			mtm.QuoteLiteral(rel.name) + "))"
	}
	switch {
	case m.Head.View:
		if m.First && t.skip > 0 { // part of another statement, whose replay has filled it
			t.sendOnce("REFRESH MATERIALIZED VIEW "+rel.name+" WITH NO DATA", sentStmt{})
		}
		t.sendOnce(became("relkind = 'r', relispopulated = true, relrewrite = oid"), sentStmt{one: true})
		t.sendOnce(toastBecame("relrewrite = oid"), sentStmt{})
	case m.First:
		if err := t.empty(rel); err != nil {
			return err
		}
	}
	if err := t.learnFacts(rel); err != nil {
		return err
	}
	if err := t.learnDDLSettings(rel, m.Head.Settings); err != nil {
		return err
	}
	if err := t.fillGenerated(rel, &m); err != nil {
		return err
	}
	if m.Head.View {
		t.sendOnce(became("relkind = 'm', relrewrite = 0"), sentStmt{one: true})
		t.sendOnce(toastBecame("relrewrite = 0"), sentStmt{})
	}
	return t.drain()
}

// empty deletes all rows of a table. Writers wait for the table: one that waited for a row would find it gone, and miss the one in its place.
func (t *applyTxn) empty(rel *applyRel) error {
	rel.quirk = t.quirks[rel.name]
	t.sendOnce("LOCK TABLE ONLY "+rel.name+" IN SHARE ROW EXCLUSIVE MODE", sentStmt{})
	if err := t.learnFacts(rel); err != nil {
		return err
	}
	return t.sendRow(&applyStmt{sql: "DELETE FROM ONLY " + t.through(rel, toChange).name}, nil, sentStmt{rel: rel})
}

// fillGenerated inserts the rows of m, with their generated values if those depend on settings: other sessions may have computed them
// long before the statement.
func (t *applyTxn) fillGenerated(rel *applyRel, m *rowsMessage) error {
	if !rel.derives || len(m.Head.Generated) == 0 {
		return t.fillRows(rel, m.Rows)
	}
	if len(m.Generated) != len(m.Rows) {
		return fmt.Errorf("%w: %s: generated values for %d of %d rows", payload.ErrPayload, payload.PrefixRows, len(m.Generated), len(m.Rows))
	}
	var names []string
	for _, c := range m.Head.Generated {
		rel.Columns, names = append(rel.Columns, pgoutput.Column{Name: c.Name, Type: c.Type}), append(names, c.Name)
	}
	for i := range m.Rows {
		m.Rows[i] = append(m.Rows[i], m.Generated[i]...)
	}
	return t.overriding(rel, names, func() error { return t.fillRows(rel, m.Rows) })
}

// overriding runs write while these stored generated columns of rel are ordinary ones, for this transaction only. Other writers must be locked out.
func (t *applyTxn) overriding(rel *applyRel, columns []string, write func() error) error {
	if len(columns) == 0 {
		return write()
	}
	become := func(kind string) {
		t.resume() // the change would end a suspension
		t.sendOnce("UPDATE pg_catalog.pg_attribute SET attgenerated = '"+kind+"' WHERE attrelid = pg_catalog.to_regclass("+mtm.QuoteLiteral(rel.name)+
			") AND attname = ANY ("+mtm.QuoteLiteral(string(textArray(columns)))+")", sentStmt{})
	}
	become("")
	if err := t.suspend(rel); err != nil {
		return err
	}
	if err := write(); err != nil {
		return err
	}
	become("s")
	return nil
}

func (t *applyTxn) fillRows(rel *applyRel, rows [][]*string) error {
	buf := make([]byte, messageHeader)
	tuple := make(pgoutput.Tuple, len(rel.Columns))
	params := make([][]byte, len(rel.Columns))
	for _, row := range rows {
		if len(row) != len(rel.Columns) {
			return fmt.Errorf("%w: %s: %d values for %d columns", payload.ErrPayload, payload.PrefixRows, len(row), len(rel.Columns))
		}
		for i, v := range row {
			tuple[i], params[i] = pgoutput.Value{Kind: pgoutput.Null}, nil
			if v != nil {
				params[i] = rel.stored(i, []byte(*v))
				tuple[i] = pgoutput.Value{Kind: pgoutput.Text, Data: params[i]}
			}
		}
		if !rel.byCopy() || t.guarded(rel) {
			if err := t.sendRow(t.through(rel, toInsert).insert(), params, sentStmt{rel: rel}); err != nil {
				return err
			}
			continue
		}
		var err error
		if buf, err = appendCopyRow(buf, tuple); err != nil {
			return err
		}
	}
	if len(buf) == messageHeader {
		return t.drain()
	}
	if err := t.sendCopy(rel, buf); err != nil {
		return err
	}
	return t.drain()
}

// fillMissing sets a value as PostgreSQL keeps it, in the catalog. The default may have given NULL on one node only.
func (t *applyTxn) fillMissing(content []byte) error {
	var m missingMessage
	if err := anybytes.Unmarshal(content, &m); err != nil {
		return fmt.Errorf("%w: %s: %v", payload.ErrPayload, payload.PrefixMissing, err)
	}
	table, column := mtm.QuoteLiteral(postgres.QuoteIdent(m.Schema, m.Name)), mtm.QuoteLiteral(m.Column)
	if m.Value == "" {
		t.sendOnce("UPDATE pg_catalog.pg_attribute SET atthasmissing = false, attmissingval = NULL WHERE attrelid = pg_catalog.to_regclass("+
			table+") AND attname = "+column, sentStmt{})
		return t.drain()
	}
	value, err := t.restoreMissing(m)
	if err != nil {
		return err
	}
	t.runners.called = true
	t.sendOnce("SELECT mtm.set_missing(pg_catalog.to_regclass("+table+"), "+column+", "+mtm.QuoteLiteral(value)+")", sentStmt{})
	return t.drain()
}

// restoreMissing is textform.Restore for the value of m.
func (t *applyTxn) restoreMissing(m missingMessage) (string, error) {
	if !textform.MayLoseNewline([]byte(m.Value)) {
		return m.Value, nil
	}
	rows, err := t.rows(textform.TableXMLSQL("$1"), postgres.QuoteIdent(m.Schema, m.Name))
	if err != nil {
		return "", err
	}
	var columns map[string][]textform.Path
	if err := anybytes.Unmarshal([]byte(strings.Join(rows, "")), &columns); err != nil {
		return "", fmt.Errorf("the type of column %s: %w", m.Column, err)
	}
	paths := columns[m.Column]
	for i, path := range paths {
		paths[i] = append(textform.Path{textform.Elements}, path...)
	}
	return string(textform.Restore([]byte(m.Value), paths)), nil
}

// boundsMessage is the content of a logical message "mtm.bounds": which rows belong to partitions.
type boundsMessage []struct {
	Table  string `json:"table"` // quoted, as is Parent
	Parent string `json:"parent"`
	Bound  string `json:"bound"` // FOR VALUES …, or DEFAULT
}

// followBounds gives partitions the bounds that they have at the origin, with the rights of who made them there. It also attaches those that ATTACH
// PARTITION attached: the bounds that its text computes today may not fit the rows.
func (t *applyTxn) followBounds() error {
	var values []string
	for _, content := range t.replay.bounds {
		var m boundsMessage
		if err := anybytes.Unmarshal(content, &m); err != nil {
			return fmt.Errorf("%w: %s: %v", payload.ErrPayload, payload.PrefixBounds, err)
		}
		for _, b := range m {
			values = append(values, "("+mtm.QuoteLiteral(b.Table)+", "+mtm.QuoteLiteral(b.Parent)+", "+mtm.QuoteLiteral(b.Bound)+")")
		}
	}
	t.replay.bounds = nil
	if len(values) == 0 {
		return nil
	}
	texts, err := t.rows("SELECT 'ALTER TABLE ' || parent || what FROM (VALUES " + strings.Join(values, ", ") + ") v (part, parent, bound) " +
		"JOIN pg_catalog.pg_class c ON c.oid = pg_catalog.to_regclass(part), " +
		"LATERAL (VALUES (1, ' DETACH PARTITION ' || part), (2, ' ATTACH PARTITION ' || part || ' ' || bound)) w (n, what) " +
		"WHERE CASE WHEN c.relispartition THEN pg_catalog.pg_get_expr(c.relpartbound, c.oid) <> bound ELSE n = 2 END ORDER BY n, part")
	if err != nil {
		return err
	}
	return t.runPrinted(texts)
}

// setvalMessage is the content of a logical message "mtm.setval".
type setvalMessage struct {
	V      int    `json:"v"` // 1
	Schema string `json:"schema"`
	Name   string `json:"name"`
	Value  int64  `json:"value"`
	Called bool   `json:"called"`
	Back   bool   `json:"back"` // the sequence is dense, and is to stand exactly there
}

// followSetval moves this node's sequence on, to where the client wanted it.
func (t *applyTxn) followSetval(content []byte) error {
	var m setvalMessage
	if err := anybytes.Unmarshal(content, &m); err != nil {
		return fmt.Errorf("%w: %s: %v", payload.ErrPayload, payload.PrefixSetval, err)
	}
	follow := "follow_setval"
	if m.Back {
		follow = "follow_set_back"
	}
	t.sendOnce(fmt.Sprintf("SELECT mtm.%s(%s, %s, %d, %t)", follow, mtm.QuoteLiteral(m.Schema), mtm.QuoteLiteral(m.Name), m.Value, m.Called), sentStmt{})
	return t.drain()
}

// blockMessage is the content of a logical message "mtm.block", of a sequence of mode block.
type blockMessage struct {
	V      int     `json:"v"` // 1
	Schema string  `json:"schema"`
	Name   string  `json:"name"`
	Start  *string `json:"start"` // the first value drawn, a whole number; nil: the sequence begins anew
	Next   string  `json:"next"`  // the first that is not, perhaps past the end of bigint
}

// wholeNumber is as blockMessage has them.
var wholeNumber = regexp.MustCompile(`^-?[0-9]{1,30}$`)

// followBlock notes what was drawn, so that this node does not draw it.
func (t *applyTxn) followBlock(content []byte) error {
	var m blockMessage
	if err := anybytes.Unmarshal(content, &m); err != nil {
		return fmt.Errorf("%w: %s: %v", payload.ErrPayload, payload.PrefixBlock, err)
	}
	start := "NULL"
	if m.Start != nil {
		start = *m.Start
	}
	if m.V != 1 || !wholeNumber.MatchString(m.Next) || m.Start != nil && !wholeNumber.MatchString(start) {
		return fmt.Errorf("%w: %s", payload.ErrPayload, payload.PrefixBlock)
	}
	t.sendOnce(fmt.Sprintf("SELECT mtm.follow_block(%s, %s, %s, %s)", mtm.QuoteLiteral(m.Schema), mtm.QuoteLiteral(m.Name), start, m.Next), sentStmt{})
	return t.drain()
}
