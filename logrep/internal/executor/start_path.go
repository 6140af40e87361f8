package executor

import (
	"fmt"

	"mtm/logrep/internal/ddl"
)

// An extension's script may read the search_path with which its session began (pg_settings.reset_val), or return to it. That value can only be
// chosen when connecting. So such a statement is replayed in a session that connected with the origin's search_path, and then emptied the path at
// once. RESET restores the initial path, which any role can choose, so ownPath must follow each RESET.

// ownPath sets the empty search_path under which mtm's own statements run.
const ownPath = "SET search_path = ''"

// StartPathError means that a payload's DDL must be replayed in a new session that connects with search_path set to Path. The error is
// wrapped in a BrokenError.
type StartPathError struct{ Path string }

func (e *StartPathError) Error() string {
	return fmt.Sprintf("reconnecting to replay DDL of a session that began with search_path %q", e.Path)
}

// checkStartPath fails with StartPathError if d needs a session that began with another search_path than this one did. Only the first such statement
// of a transaction is checked, because the origin may have reloaded its configuration during the transaction.
func (t *applyTxn) checkStartPath(d ddl.Message) error {
	if d.StartPath == nil || t.pathChecked {
		return nil
	}
	if t.pathChecked = *d.StartPath == t.startPath; t.pathChecked {
		return nil
	}
	return &BrokenError{&StartPathError{*d.StartPath}}
}
