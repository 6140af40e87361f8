package executor

import (
	"cmp"
	"fmt"
	"strconv"

	"mtm/internal/contract/seqhead"
	"mtm/internal/mtm"
	"mtm/internal/text/anybytes"
	"mtm/logrep/payload"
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
	return t.followStanding("SELECT mtm.follow_head($1, $2, $3, $4, $5, $6)", m.Schema, m.Name, m.Request, strconv.FormatInt(m.Value, 10))
}

func (t *applyTxn) followDeal(content []byte) error {
	return t.followStanding("SELECT mtm.follow_deal($1, $2, $3)", string(content))
}

// followStanding runs a query whose last two parameters are refusable and stood, and which returns the new stood.
func (t *applyTxn) followStanding(query string, params ...string) error {
	rows, err := t.rows(query, append(params, strconv.FormatBool(t.job.Refusable), cmp.Or(t.stood, "{}"))...)
	if err == nil {
		t.stood = rows[0]
	}
	return err
}

// yieldHead answers the error of mtm.meet_head, by which a transaction has met a sequence whose head this node owns. It has the node leave the
// head, in transactions of its own. If it has yielded, the next attempt gets past that sequence.
func (s *Session) yieldHead(st *stmtError) (met, yielded bool) {
	seq, err := strconv.ParseUint(st.err.ColumnName, 10, 32)
	if err != nil || st.err.Code != mtm.CodeSerialization || st.err.ConstraintName != "mtm_head" {
		return false, false
	}
	if s.simple(seqhead.LeaveSQL(uint32(seq))) != nil {
		return s.simple("ROLLBACK") == nil, false
	}
	return true, true
}
