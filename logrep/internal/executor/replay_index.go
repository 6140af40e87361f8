package executor

import "mtm/logrep/internal/ddl"

// switchIndex does this node's part of a concurrent CREATE INDEX or DROP INDEX (sql/schema/index.sql), and reports whether it did. After false the
// caller must replay the text: the statement is of another kind, or this node lacks the hidden index. report may be nil.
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
