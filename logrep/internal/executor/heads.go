package executor

import (
	"fmt"
	"strconv"
	"strings"

	"mtm/internal/base/anybytes"
	"mtm/logrep/internal/payload"
)

// The head of a sequence is its first values, which one node, the owner, counts through as one server would (package schema, heads.sql).

// headMessage is the content of a logical message with payload.PrefixHead. It has the arguments of mtm.follow_head.
type headMessage struct {
	Schema  string `json:"schema"`
	Name    string `json:"name"`
	Request string `json:"request"`
	Value   int64  `json:"value"`
}

func (t *applyTxn) followHead(content []byte) error {
	var m headMessage
	if err := anybytes.Unmarshal(content, &m); err != nil {
		return fmt.Errorf("%w: %s: %w", payload.ErrPayload, payload.PrefixHead, err)
	}
	_, err := t.rows("SELECT mtm.follow_head($1, $2, $3, $4, $5)", m.Schema, m.Name, m.Request, strconv.FormatInt(m.Value, 10), strconv.FormatBool(t.job.Refusable))
	return err
}

// yieldHead answers the error of mtm.meet_head, by which a transaction has met a sequence whose head this node owns. It has the node give the
// head up, in a transaction of its own. If it has yielded, the next attempt gets past that sequence.
func (s *Session) yieldHead(st *stmtError) (met, yielded bool) {
	var seq uint32
	var seen int64
	if _, err := fmt.Sscan(st.err.ColumnName, &seq, &seen); err != nil || !strings.HasPrefix(st.err.Where, "PL/pgSQL function mtm.meet_head(") {
		return false, false
	}
	return true, s.simple(fmt.Sprintf("SELECT mtm.yield_head('%d', '%d')", seq, seen)) == nil
}
