package executor

import (
	"slices"
	"strconv"

	"mtm/logrep/internal/payload"
	"mtm/logrep/pgoutput"
)

// An UPDATE computes a stored generated column only if it lists one of that column's bases. A BEFORE trigger would make it compute all,
// so in such a table the origin tells of an update's writer just behind the row, with the bases that it listed. The worker lists the same.

// basesSQL is catalog.TableFacts.Bases of table r.
const basesSQL = `(SELECT json_agg(attname) FROM pg_trigger JOIN pg_attribute ON attrelid = tgrelid AND attnum = tgattr[0]
    WHERE tgrelid = r.oid AND tgfoid = to_regproc('mtm.tell_settings')
      AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = r.oid AND tgtype & 19 = 19))`

// setSelf, in rowChange.set, sets a column to itself.
const setSelf = '='

// takeUpdate applies the body of an Update message, or keeps it until the next frame if that may tell of its writer.
func (t *applyTxn) takeUpdate(body []byte) error {
	id, _ := pgoutput.RelationID(body)
	rel, err := t.rel(id)
	if err == nil && (rel.state == nil || rel.state != t.state) {
		err = t.learnFacts(rel)
	}
	if err != nil {
		return err
	}
	if t.waiting = body; len(rel.facts.Generated) > 0 {
		return nil
	}
	return t.endWaiting()
}

// endWaiting applies the update that takeUpdate has kept, if any.
func (t *applyTxn) endWaiting() error {
	body := t.waiting
	if t.waiting = nil; body == nil {
		return nil
	}
	m, err := t.parser.Parse('U', body)
	if err != nil {
		return err
	}
	if u, is := m.(*pgoutput.Update); is {
		return t.update(u)
	}
	return payload.ErrPayload
}

// updated reports whether w was told behind an update of the table with this OID at the origin. w may be nil.
func (w *writer) updated(table uint32) bool {
	return w != nil && w.table == strconv.FormatUint(uint64(table), 10)
}

// isBase reports whether column i is among the bases for which c knows if the origin has listed them.
func (c *rowChange) isBase(i int) bool { return slices.Contains(c.bases, c.rel.Columns[i].Name) }

func (c *rowChange) isListed(i int) bool { return slices.Contains(c.listed, c.rel.Columns[i].Name) }
