package executor

import "mtm/logrep/internal/ddltext"

// switchIndex does this node's part of a concurrent CREATE INDEX or DROP INDEX: it makes an index that was built in advance visible, or hides the one
// to be dropped (sql/schema/index.sql). If it returns false, the caller must replay the statement's text, because the statement is of another kind,
// or this node lacks the index. report may be nil.
func (t *applyTxn) switchIndex(report *ddltext.Report) (bool, error) {
	if report == nil || report.Index == nil {
		return false, nil
	}
	switched, err := t.rows("SELECT mtm.switch_index($1)", string(report.Index))
	if err != nil || len(switched) != 1 || switched[0] != "t" {
		return false, err
	}
	return true, t.relationsAgain()
}
