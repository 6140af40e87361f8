package session

import (
	"strings"

	"mtm/coordinator/turns"
	"mtm/internal/mtm"
)

// This file words the error of a lost conflict for the client. It is often the first error of mtm that a user sees, so it speaks of waiting, as one
// server would, and not of turns.

var aConflict = mtm.Conflict("")

// explainLoss returns e, the error of the open transaction. If that is a conflict's, it adds why no wait has prevented it, and what to do.
func (s *Session) explainLoss(e *mtm.Error) *mtm.Error {
	t := &s.turn
	if e == nil {
		return e
	}
	message := s.reportLoss(e)
	if t.noteError(e.Code); e.Msg != aConflict.Msg || e.Code != aConflict.Code || e.NodeFault {
		return e
	}
	standing := turns.None
	if t.entered {
		if standing = t.taker.Standing(t.PID); s.conflict.cause == nil { // an abort is repeated until it takes effect
			t.taker.Met()
		}
	}
	why := whyNoWait[standing]
	if mode, _ := turns.ParseMode(t.Mode); mode == turns.Off {
		why = lossReason{but: "this one did not, because mtm.turns is off"}
	}
	explained := *e
	explained.Msg = message
	explained.Detail = strings.TrimSuffix(e.Detail, ".") + ". Transactions that write on different nodes usually wait for each other, but " + why.but + "."
	explained.Hint = strings.TrimSpace("Nothing was committed: retry the transaction. " + why.remedy)
	return &explained
}

// lossReason says why a transaction has run at the same time as another node's.
type lossReason struct {
	but    string // ends the sentence of the DETAIL
	remedy string // a sentence of the HINT; may be empty
}

const waitLonger = "With mtm.turns = strict, transactions wait longer for each other."

var (
	keyless = lossReason{"only briefly for a new key, for a statement that is slow or cannot be repeated, and for DDL", waitLonger}

	whyNoWait = map[turns.Standing]lossReason{
		turns.None:        {but: "not for statements like those of this one"},
		turns.Waiting:     keyless,
		turns.Alone:       keyless,
		turns.Shared:      {"the nodes had stopped waiting, because they had been writing different rows", waitLonger},
		turns.Lapsing:     keyless,
		turns.Lapsed:      keyless,
		turns.Overdue:     {"this one's wait timed out", waitLonger},
		turns.Unavailable: {but: "not while the cluster's members change"},
	}
)
