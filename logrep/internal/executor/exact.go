package executor

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"

	"mtm/logrep/payload"
	"mtm/logrep/pgoutput"
)

// Decoding prints values, and a lossy type's output leaves something out (sql/schema/exact.sql). So the message behind a row, which has its
// generated values, also has for each lossy column what mtm.unprinted returns.

// respell gives the new row of the waiting change its exact texts. It spares the key if the row is found by that, as it is printed.
func (w *waitingRow) respell(row pgoutput.Tuple, findsByKey bool) error {
	columns := w.rel.Columns
	if w.rel.sent != nil {
		columns = w.rel.sent
	}
	for i, c := range columns {
		unprinted := jsonText(w.made[c.Name])
		if unprinted == nil || i >= len(row) || row[i].Kind != pgoutput.Text || w.rel.facts.Stored[c.Name] != 0 || findsByKey && c.Key {
			continue
		}
		count, head, _ := bytes.Cut(unprinted, []byte(" "))
		tail, err := strconv.Atoi(string(count))
		if err != nil || tail < 0 || tail > len(row[i].Data) {
			return fmt.Errorf("%w: %s: the exact text of column %s", payload.ErrPayload, payload.PrefixDerive, c.Name)
		}
		row[i].Data = slices.Concat(head, row[i].Data[len(row[i].Data)-tail:])
	}
	return nil
}

// changesUnprinted reports whether the waiting update changes a column even if its old and new texts are the same.
func (w *waitingRow) changesUnprinted(column string) bool {
	return w != nil && w.gone != nil && !bytes.Equal(w.gone[column], w.made[column])
}
