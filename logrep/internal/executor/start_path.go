package executor

import (
	"fmt"

	"mtm/logrep/internal/ddl"
)

// An extension's script may read the search_path with which its session began (pg_settings.reset_val), or go back to it. Only a new
// session can have another. So such a statement is replayed in a session that began with the origin's, and emptied the path at once.
// RESET brings that path back, which any role can choose: ownPath must follow each RESET.

// ownPath sets the search_path in which mtm's statements run.
const ownPath = "SET search_path = ''"

// StartPathError says that the payload needs a session that begins with this search_path. It comes in a BrokenError.
type StartPathError struct{ Path string }

func (e *StartPathError) Error() string {
	return fmt.Sprintf("reconnecting to replay DDL of a session that began with search_path %q", e.Path)
}

// checkStartPath gives up the session unless it can replay d. The first such statement decides for its transaction, during which
// the origin may have reloaded its configuration.
func (t *applyTxn) checkStartPath(d ddl.Message) error {
	if d.StartPath == nil || t.pathChecked {
		return nil
	}
	if t.pathChecked = *d.StartPath == t.startPath; t.pathChecked {
		return nil
	}
	return &BrokenError{&StartPathError{*d.StartPath}}
}
