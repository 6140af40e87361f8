package executor

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"mtm"
	"mtm/logrep/internal/payload"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/pgoutput"
)

// In a table that derives, the origin tells the stored generated values just behind each row. No statement can assign them. So while the
// table is suspended, its generation expressions take them from the setting mtm.given, and compute only if that is empty.

// storedSQL is catalog.TableFacts.Stored of table r.
const storedSQL = `(SELECT json_object_agg(attname, attnum) FROM pg_attribute WHERE attrelid = r.oid AND attgenerated = 's')`

// waitingRow is a change whose writer and generated values the next frames may tell.
type waitingRow struct {
	payload.Frame
	rel        *applyRel // nil: none waits
	gone, made generated // of the old row, if it has no key, and of the new one; nil: not told
}

// generated has each column's text, or null, as the origin's JSON: decoding would spoil bytes that are not UTF-8.
type generated map[string]json.RawMessage

func (rel *applyRel) takesValues() bool { return rel.facts.Derives && len(rel.facts.Stored) > 0 }

// takeRow applies an Insert, Update or Delete message, or has it wait.
func (t *applyTxn) takeRow(f payload.Frame) error {
	id, ok := pgoutput.RelationID(f.Body)
	if !ok {
		return pgoutput.ErrMalformed
	}
	rel, err := t.rel(id)
	if err == nil && (rel.state == nil || rel.state != t.state) {
		err = t.learnFacts(rel)
	}
	if err != nil {
		return err
	}
	if t.waiting = (waitingRow{Frame: f, rel: rel}); len(rel.facts.Stored) > 0 {
		return nil
	}
	return t.endWaiting()
}

// takeValues takes a message of mtm.row_message: the table's OID, whether the row is new, then names and values in turn.
// The triggers' own messages end the wait, so one that a client adds finds no row.
func (t *applyTxn) takeValues(message []byte) error {
	var fields []json.RawMessage
	if err := json.Unmarshal(message, &fields); err != nil || len(fields) < 2 || len(fields)%2 != 0 {
		return fmt.Errorf("%w: %s: generated values", payload.ErrPayload, payload.PrefixDerive)
	}
	w := &t.waiting
	if id, _ := pgoutput.RelationID(w.Body); w.rel == nil || !w.rel.takesValues() || string(fields[0]) != fmt.Sprintf(`"%d"`, id) {
		return t.endWaiting()
	}
	values := generated{}
	for pair := range slices.Chunk(fields[2:], 2) {
		values[string(jsonText(pair[0]))] = pair[1]
	}
	for name := range w.rel.facts.Stored {
		switch {
		case values[name] != nil:
		case t.fk == nil: // recovery cannot refuse
			return t.endWaiting()
		default:
			return &mtm.Error{Code: "40001", Msg: "a generated column of table " + w.rel.name + " was added concurrently", Hint: "Retry the transaction."}
		}
	}
	if string(fields[1]) == `"true"` {
		w.made = values
	} else if w.gone = values; w.Kind == 'U' {
		return nil
	}
	return t.endWaiting()
}

// jsonText is the content of a JSON string; nil for anything else.
func jsonText(value json.RawMessage) []byte {
	var text *string
	if json.Unmarshal(value, &text) != nil || text == nil {
		return nil
	}
	return []byte(*text)
}

// endWaiting applies the waiting row, if any.
func (t *applyTxn) endWaiting() error {
	if t.waiting.rel == nil {
		return nil
	}
	defer func() { t.waiting = waitingRow{} }()
	if err := t.checkCompleted(t.waiting.Body); err != nil {
		return err
	}
	if t.waiting.Kind == 'I' {
		return t.insert(t.waiting.Body)
	}
	m, err := t.parser.Parse(t.waiting.Kind, t.waiting.Body)
	if err != nil {
		return err
	}
	switch m := m.(type) {
	case *pgoutput.Update:
		return t.update(m)
	case *pgoutput.Delete:
		return t.delete(m)
	}
	return payload.ErrPayload
}

// given is mtm.given for the waiting row; empty: it has no new generated values.
func (t *applyTxn) given(rel *applyRel) string {
	if t.waiting.made == nil {
		return ""
	}
	var fields []string
	for name, value := range t.waiting.made {
		if paths := rel.aliases[name]; paths != nil {
			if moved := moveDangling(jsonText(value), paths); moved != nil {
				value, _ = json.Marshal(string(moved)) // a string cannot fail
			}
		}
		fields = append(fields, fmt.Sprintf(`"%04d":%s`, rel.facts.Stored[name], value))
	}
	return "{" + strings.Join(fields, ",") + "}"
}

// sendGiven is sendRow under that value of mtm.given.
func (t *applyTxn) sendGiven(given string, st *applyStmt, params [][]byte, note sentStmt) error {
	as := note.rel.as
	as.given = given
	return t.sendAs(as, st, params, note)
}

// givenBySet is a value of mtm.given that no row has, so that it is set again after a set.
const givenBySet = "{}"

// give is a new value. In a table that takes generated values, the first one also sets mtm.given from a further column of v.
// PostgreSQL writes each row before it computes the next.
func (b *setBuilder) give(value string) string {
	if !b.rel.takesValues() || len(b.source) > 1 {
		return value
	}
	return "CASE WHEN pg_catalog.set_config('mtm.given', " + b.array(textArrayOID, "pg_catalog.text") + ", true) IS NULL THEN " + value + " ELSE " + value + " END"
}

// sendSet sends a set. arrays are by column, and open. given, unless nil, is by row, and becomes the second column.
func (t *applyTxn) sendSet(st *applyStmt, arrays [][]byte, given []string, rows int, note sentStmt) error {
	t.planAsUsual()
	if given == nil {
		return t.sendRow(st, setParams(arrays, rows), note)
	}
	var array []byte
	for _, values := range given {
		array = appendElement(array, []byte(values))
	}
	return t.sendGiven(givenBySet, st, setParams(slices.Insert(arrays, 1, array), rows), note)
}

// preferTwin has c take, among rows that are otherwise alike, one with these generated values. It does not require them: an older release
// may have left others here.
func (c *rowChange) preferTwin(gone generated) {
	if gone == nil || !c.byContent || c.sole {
		return
	}
	var terms []string
	for _, name := range slices.Sorted(maps.Keys(c.rel.facts.Stored)) {
		c.params = append(c.params, jsonText(gone[name]))
		terms = append(terms, fmt.Sprintf(`ARRAY[mtm.text_of(%s) COLLATE pg_catalog."C"]%sARRAY[$%d::pg_catalog.text]`, postgres.QuoteIdent(name), equalOp, len(c.params)))
	}
	c.twin = " AND " + strings.Join(terms, " AND ")
}
