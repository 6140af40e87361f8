package executor

import "mtm/logrep/internal/ddl"

// switchIndex does this node's part of a concurrent CREATE INDEX or DROP INDEX (sql/schema, index.sql). false: the statement is none, or
// this node lacks the hidden index, so the text is to be replayed. report may be nil.
func (t *applyTxn) switchIndex(report *ddl.Report) (bool, error) {
	if report == nil || report.Index == nil {
		return false, nil
	}
	switched, err := t.rows("SELECT mtm.switch_index($1)", string(report.Index))
	if err != nil || len(switched) != 1 || switched[0] != "t" {
		return false, err
	}
	return true, t.relationsAgain()
}
