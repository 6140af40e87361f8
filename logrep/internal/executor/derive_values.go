package executor

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"mtm/internal/mtm"
	"mtm/internal/text/anybytes"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/textform"
	"mtm/logrep/payload"
	"mtm/logrep/pgoutput"
)

// For a table whose stored generated columns may depend on session settings, the origin sends the generated values right after each row. No statement
// can assign such columns. So the worker replaces their expressions in the catalog, loads the table into its session's relation cache, and rolls the
// catalog back (mtm.suspend). The cached expressions read the values from the setting mtm.given, and compute them only if that setting is empty.

// storedSQL selects the names and numbers of table r's stored generated columns, as catalog.TableFacts.Stored.
const storedSQL = `(SELECT json_object_agg(attname, attnum) FROM pg_attribute WHERE attrelid = r.oid AND attgenerated = 's')`

// waitingRow is a replicated row change that is not applied yet, because the transaction's next messages may carry the row's generated column values,
// or the session settings under which its generated columns and index entries must be computed.
type waitingRow struct {
	payload.Frame
	rel *applyRel // rel is the row's table, or nil if no row is held back for its generated column values.
	// gone and made are the generated column values of the old and the new row, or nil if the row's own node did not send them. It sends the old ones
	// only for a table without a key, where they help to tell otherwise identical rows apart.
	gone, made generated
}

// generated maps the name of each stored generated column of a row to its value as text, or null. The values stay JSON-encoded, as the row's own node
// sent them, because decoding would corrupt bytes that are not UTF-8.
type generated map[string]json.RawMessage

func (rel *applyRel) takesValues() bool { return rel.facts.Derives && len(rel.facts.Stored) > 0 }

// takeRow applies an Insert, Update or Delete message. If the table has stored generated or lossy columns, it keeps the message in t.waiting
// instead, because their values may follow.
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
	t.waiting, rel.waiting = waitingRow{Frame: f, rel: rel}, &t.waiting
	if len(rel.facts.Stored) > 0 || rel.facts.Told {
		return nil
	}
	return t.endWaiting()
}

// takeValues attaches the generated column values that another node computed to the preceding row change, which is not applied yet. message is a JSON
// array from mtm.row_message: the table's OID, whether the values are of the new row, and then alternating names and values. The row is applied as
// soon as its values are complete, so a client cannot override them by emitting a further logical message.
func (t *applyTxn) takeValues(message []byte) error {
	var fields []json.RawMessage
	if err := anybytes.Unmarshal(message, &fields); err != nil || len(fields) < 2 || len(fields)%2 != 0 {
		return fmt.Errorf("%w: %s: generated values", payload.ErrPayload, payload.PrefixDerive)
	}
	w := &t.waiting
	if id, _ := pgoutput.RelationID(w.Body); w.rel == nil || !w.rel.facts.Told || string(fields[0]) != fmt.Sprintf(`"%d"`, id) {
		return t.endWaiting()
	}
	values := generated{}
	for pair := range slices.Chunk(fields[2:], 2) {
		values[string(jsonText(pair[0]))] = pair[1]
	}
	for name := range w.rel.facts.Stored {
		switch {
		case values[name] != nil:
		case t.fk == nil: // A generated column's value is missing, but recovery (t.fk is nil) cannot refuse a committed transaction.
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

// jsonText returns the content of a JSON string, or nil if value is not a string.
func jsonText(value json.RawMessage) []byte {
	var text *string
	if anybytes.Unmarshal(value, &text) != nil || text == nil {
		return nil
	}
	return []byte(*text)
}

// endWaiting applies the row change, if any, that was held back because its generated column values may follow in the next messages.
func (t *applyTxn) endWaiting() error {
	if t.waiting.rel == nil {
		return nil
	}
	defer func() { t.waiting = waitingRow{} }()
	if err := t.checkDynamicSettings(t.waiting.Body); err != nil {
		return err
	}
	if t.waiting.Kind == 'I' && len(t.waiting.made) <= len(t.waiting.rel.facts.Stored) { // it has no lossy column
		return t.insert(t.waiting.Body)
	}
	m, err := t.parser.Parse(t.waiting.Kind, t.waiting.Body)
	if err != nil {
		return err
	}
	switch m := m.(type) {
	case *pgoutput.Insert:
		if err := t.waiting.respell(m.New, false); err != nil {
			return err
		}
		return t.insert(pgoutput.Append(nil, m, false, 0)[1:])
	case *pgoutput.Update:
		if err := t.waiting.respell(m.New, m.OldKind == 0); err != nil {
			return err
		}
		return t.update(m)
	case *pgoutput.Delete:
		return t.delete(m)
	}
	return payload.ErrPayload
}

// given returns the generated column values that the origin computed for the row being applied, as JSON by column number, or "" if it sent none. The
// columns' expressions read that JSON from the setting mtm.given, instead of computing the values again.
func (t *applyTxn) given(rel *applyRel) string {
	if t.waiting.made == nil || !rel.takesValues() {
		return ""
	}
	var fields []string
	for name := range rel.facts.Stored {
		value := t.waiting.made[name]
		if paths := rel.facts.XML[name]; paths != nil && rel.facts.Types[name].OID != xmlOID { // a plain xml comes as it is stored
			if text := jsonText(value); textform.MayLoseNewline(text) {
				value, _ = anybytes.Marshal(string(textform.Restore(text, paths))) // Marshaling a string cannot fail.
			}
		}
		if paths := rel.aliases[name]; paths != nil {
			if moved := moveDangling(jsonText(value), paths); moved != nil {
				value, _ = anybytes.Marshal(string(moved)) // Marshaling a string cannot fail.
			}
		}
		fields = append(fields, fmt.Sprintf(`"%04d":%s`, rel.facts.Stored[name], value))
	}
	return "{" + strings.Join(fields, ",") + "}"
}

// sendGiven is like sendRow, but first stores given, the row's generated column values from its own node as JSON, in the setting mtm.given. In this
// session, the columns' generation expressions are replaced by ones that read that setting.
func (t *applyTxn) sendGiven(given string, st *applyStmt, params [][]byte, note sentStmt) error {
	as := note.rel.as
	as.given = given
	return t.sendAs(as, st, params, note)
}

// givenBySet is what the worker remembers as the value of the setting mtm.given, from which generated columns read their replicated values, once a
// multi-row statement has overwritten it for each row. It equals no row's values, so the next statement always sets the setting again.
const givenBySet = "{}"

// withGenerated returns the expression for a new column value in a multi-row statement. If generated columns must store another node's values, this
// session has replaced their expressions with ones that read the setting mtm.given. The first column's expression then also sets that from an extra
// array, which works because PostgreSQL writes each row before it computes the next.
func (b *setBuilder) withGenerated(value string) string {
	if !b.rel.takesValues() || len(b.source) > 1 {
		return value
	}
	return "CASE WHEN pg_catalog.set_config('mtm.given', " + b.array(textArrayOID, "pg_catalog.text") + ", true) IS NULL THEN " + value + " ELSE " + value + " END"
}

// sendSet sends a statement that writes many rows. arrays has one array literal per column, still without its closing brace. given,
// unless nil, has each row's generated column values. It becomes the second array parameter, because the statement reads it right after
// the first column (see withGenerated).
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

// preferTwin makes the UPDATE or DELETE c on a table without a key prefer a row whose generated columns equal gone, the old row's values. Rows that
// are otherwise identical can differ there if they were written under different settings. Another row is still accepted, because an older release may
// have stored other values on this node.
func (c *rowChange) preferTwin(gone generated) {
	if gone == nil || !c.byContent || c.sole {
		return
	}
	var terms []string
	for _, name := range slices.Sorted(maps.Keys(gone)) {
		if text := c.rel.toldText(name); text != "" {
			c.params = append(c.params, jsonText(gone[name]))
			terms = append(terms, fmt.Sprintf(` AND ARRAY[%s COLLATE pg_catalog."C"]%sARRAY[$%d::pg_catalog.text]`, text, equalOp, len(c.params)))
		}
	}
	c.twin = strings.Join(terms, "")
}

// toldText is the SQL for what mtm.row_message tells of a column, or "" if the table has no such column here.
func (rel *applyRel) toldText(name string) string {
	column := postgres.QuoteIdent(name)
	typ, exists := rel.facts.Types[name]
	switch {
	case !exists:
		return ""
	case rel.facts.Stored[name] == 0:
		return "mtm.unprinted(" + column + ")"
	case typ.OID == xmlOID:
		return column + "::pg_catalog.text"
	case rel.facts.Reshaped[name] != nil:
		return "mtm.exact_text(" + column + ")"
	}
	return "mtm.text_of(" + column + ")"
}
