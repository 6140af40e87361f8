package executor

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"mtm"
	"mtm/logrep/internal/payload"
)

// position is where a sequence of the origin stood.
type position struct {
	Last   int64  `json:"last"`
	Shared bool   `json:"shared"` // other nodes may give the same values
	Meant  *int64 `json:"meant"`  // see mtm.check_new_values
}

// followDrawn moves this node's sequences as far as the origin's were. content has their positions by quoted name.
//
// If the payload comes early, the transaction that made one of them may not be finished here, so each must be found.
func (t *applyTxn) followDrawn(content []byte) error {
	var positions map[string]position
	if err := json.Unmarshal(content, &positions); err != nil {
		return fmt.Errorf("%w: %s: %w", payload.ErrPayload, mtm.DrawnPrefix, err)
	}
	query := "SELECT mtm.follow_drawn(pg_catalog.to_regclass($1::pg_catalog.text), $2::pg_catalog.int8, $3::pg_catalog.bool"
	if t.job.Payload.Has(mtm.PayloadEarly) {
		query = "SELECT mtm.follow_drawn($1::pg_catalog.text::pg_catalog.regclass, $2::pg_catalog.int8, $3::pg_catalog.bool"
	}
	for _, name := range slices.Sorted(maps.Keys(positions)) {
		params := [][]byte{[]byte(name), strconv.AppendInt(nil, positions[name].Last, 10), nil}
		if t.job.Refusable {
			params[2] = strconv.AppendBool(nil, positions[name].Shared)
		}
		end := ")" // a schema that is not upgraded yet takes no more
		if meant := positions[name].Meant; meant != nil {
			end, params = ", $4::pg_catalog.int8)", append(params, strconv.AppendInt(nil, *meant, 10))
		}
		if err := t.send(t.statement(query+end), params, sentStmt{}); err != nil {
			return err
		}
	}
	return nil
}
