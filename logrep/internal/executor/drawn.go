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
	Last   int64 `json:"last"`
	Shared bool  `json:"shared"` // Shared is set if the sequence may generate the same values on other nodes too.
	// Meant is how many of the values that the transaction wrote to columns fed by this sequence already occurred in older rows on its own node, or
	// nil if no count was sent. This node tolerates that many repeated values. More mean that another transaction used the same numbers, which is a
	// conflict (see mtm.check_new_values).
	Meant *int64 `json:"meant"`
}

// followDrawn advances this node's sequences to the positions that they had on the origin. content is JSON with a position for each quoted name.
//
// If the transaction is applied before those that it may have seen have committed here (mtm.PayloadEarly), one of them may still create the sequence.
// A missing sequence is then an error, because skipping it would leave it behind.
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
		// The fourth argument of mtm.follow_drawn, the number of repeated values to tolerate, is omitted where possible, because the function lacks
		// it until schema mtm is upgraded.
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
