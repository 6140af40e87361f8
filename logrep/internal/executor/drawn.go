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

// position is the state of a sequence on the origin, after a transaction has taken values from it.
type position struct {
	Last int64 `json:"last"`
	// Shared is set if other nodes may generate the same values, as after setval. Concurrent use of the sequence here is then a conflict.
	Shared bool `json:"shared"`
	// Meant is how many values that the transaction wrote to this sequence's columns already occurred in older rows on its own node, as after setval,
	// or nil if no count was sent. Finding more duplicates here means that another transaction used the same numbers, which is a conflict (see
	// mtm.check_new_values).
	Meant *int64 `json:"meant"`
}

// followDrawn advances this node's sequences to the positions that they had on the origin. content is JSON with a position for each quoted name.
//
// If the transaction is applied before its predecessors on its own node have committed here (mtm.PayloadEarly), one of them may still create the
// sequence. A missing sequence then fails the attempt, which is repeated after they have committed.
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
		// Pass the fourth argument, how many of the sequence's values may duplicate those of older rows, only if it was sent, because
		// mtm.follow_drawn lacks it until schema mtm is upgraded.
		end := ")"
		if meant := positions[name].Meant; meant != nil {
			end, params = ", $4::pg_catalog.int8)", append(params, strconv.AppendInt(nil, *meant, 10))
		}
		if err := t.send(t.statement(query+end), params, sentStmt{}); err != nil {
			return err
		}
	}
	return nil
}
