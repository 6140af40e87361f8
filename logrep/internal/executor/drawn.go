package executor

import (
	"fmt"
	"maps"
	"slices"
	"strconv"

	"mtm/internal/mtm"
	"mtm/internal/text/anybytes"
	"mtm/logrep/payload"
)

// position is the state of a sequence on the origin, after a transaction has taken values from it.
type position struct {
	Last int64 `json:"last"`
	// Shared is set if other nodes may generate the same values, as after setval. Concurrent use of the sequence here is then a conflict.
	Shared bool `json:"shared"`
	// Meant is how many values that the transaction wrote to this sequence's columns already occurred in older rows on its own node, as after setval,
	// or nil if no count was sent. Finding more duplicates here means that another transaction used the same numbers, which is a conflict (see
	// mtm.check_new_values). For a sequence that cycles, it is how often the transaction has drawn. Release 0.7.0 sends -1 if
	// it has counted beyond the sequence's head.
	Meant *int64 `json:"meant"`
}

// parsePositions parses JSON with a position for each quoted name.
func parsePositions(content []byte) (positions map[string]position, err error) {
	if err := anybytes.Unmarshal(content, &positions); err != nil {
		return nil, fmt.Errorf("%w: %s: %w", payload.ErrPayload, mtm.DrawnPrefix, err)
	}
	return positions, nil
}

// followDrawn advances this node's sequences to the positions that they had on the origin.
func (t *applyTxn) followDrawn(content []byte) error {
	positions, err := parsePositions(content)
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(positions)) {
		if err := t.follow(name, positions[name]); err != nil {
			return err
		}
	}
	return nil
}

func (t *applyTxn) follow(name string, p position) error {
	query := "SELECT mtm.follow_drawn(" + t.sequenceSQL() + ", $2::pg_catalog.int8, $3::pg_catalog.bool"
	params := [][]byte{[]byte(name), strconv.AppendInt(nil, p.Last, 10), t.sharedParam(p.Shared)}
	if p.Meant != nil { // mtm.follow_drawn lacks the argument until schema mtm is upgraded
		query, params = query+", $4::pg_catalog.int8", append(params, strconv.AppendInt(nil, *p.Meant, 10))
	}
	return t.send(t.statement(query+")"), params, sentStmt{})
}

// followFurthest advances a sequence to the furthest of several positions, none of which is shared. One that cycles follows each in turn.
func (t *applyTxn) followFurthest(name string, positions []int64) error {
	if len(positions) == 1 {
		return t.follow(name, position{Last: positions[0]})
	}
	query := "SELECT mtm.follow_drawn(s, pg_catalog.unnest((SELECT CASE WHEN seqcycle THEN $2::pg_catalog.int8[] " +
		"WHEN seqincrement OPERATOR(pg_catalog.>) 0 THEN ARRAY[$4::pg_catalog.int8] ELSE ARRAY[$5::pg_catalog.int8] END " +
		"FROM pg_catalog.pg_sequence WHERE seqrelid" + equalOp + "s::pg_catalog.oid)), $3::pg_catalog.bool) FROM (SELECT " + t.sequenceSQL() + " OFFSET 0) q (s)"
	var all []byte
	for _, p := range positions {
		all = appendElement(all, strconv.AppendInt(nil, p, 10))
	}
	highest, lowest := strconv.AppendInt(nil, slices.Max(positions), 10), strconv.AppendInt(nil, slices.Min(positions), 10)
	return t.send(t.statement(query), [][]byte{[]byte(name), append(all, '}'), t.sharedParam(false), highest, lowest}, sentStmt{})
}

// sequenceSQL is the sequence whose name is $1. A missing one is skipped, but fails a payload that is applied early (mtm.PayloadEarly): a
// transaction that precedes it may still create the sequence, and the attempt is repeated after that.
func (t *applyTxn) sequenceSQL() string {
	if t.job.Payload.Has(mtm.PayloadEarly) {
		return "$1::pg_catalog.text::pg_catalog.regclass"
	}
	return "pg_catalog.to_regclass($1::pg_catalog.text)"
}

// sharedParam is the argument shared of mtm.follow_drawn, which is NULL if the transaction must not be refused.
func (t *applyTxn) sharedParam(shared bool) []byte {
	if !t.job.Refusable {
		return nil
	}
	return strconv.AppendBool(nil, shared)
}
