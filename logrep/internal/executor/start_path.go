package executor

import (
	"fmt"

	"mtm/logrep/internal/ddl"
)

// An extension's script may read the search_path with which its session began (pg_settings.reset_val), or return to it. That value can only be chosen
// when connecting. So DDL that runs such a script is replayed in a session that connected with the remote client's initial search_path. Any role can
// choose that path, which makes it unsafe for mtm's own superuser statements, so the session empties it (ownPath) at once and after each RESET.

// ownPath sets the empty search_path under which mtm's own statements run.
const ownPath = "SET search_path = ''"

// StartPathError means that a payload's DDL must be replayed in a new session that connects with search_path set to Path. The error is
// wrapped in a BrokenError.
type StartPathError struct{ Path string }

func (e *StartPathError) Error() string {
	return fmt.Sprintf("reconnecting to replay DDL of a session that began with search_path %q", e.Path)
}

// checkStartPath fails with StartPathError if the DDL statement d may run an extension's script, which can read its session's initial search_path,
// and that path differs here from the origin's. Only the first such statement of a transaction is checked: a configuration reload on the origin may
// give later ones another path, and no session could match both.
func (t *applyTxn) checkStartPath(d ddl.Message) error {
	if d.StartPath == nil || t.pathChecked {
		return nil
	}
	if t.pathChecked = *d.StartPath == t.startPath; t.pathChecked {
		return nil
	}
	return &BrokenError{&StartPathError{*d.StartPath}}
}
