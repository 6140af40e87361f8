package executor

import (
	"fmt"

	"mtm/logrep/internal/ddltext"
)

// An extension's script may read the search_path with which its session began (pg_settings.reset_val), or return to it. That value can only be chosen
// when connecting. So DDL that runs such a script is replayed in a session that connected with the remote client's initial search_path. Any role can
// choose that path, which makes it unsafe for mtm's own superuser statements, so the session empties it (ownPath) at once and after each RESET.

// ownPath sets the empty search_path under which mtm's own statements run.
const ownPath = "SET search_path = ''"

// StartPathError means that DDL must be replayed in a new session that connects with search_path set to Path, because an extension's script may RESET
// to that value, which SET cannot change. It is wrapped in BrokenError, which makes the worker reconnect and retry.
type StartPathError struct{ Path string }

func (e *StartPathError) Error() string {
	return fmt.Sprintf("reconnecting to replay DDL of a session that began with search_path %q", e.Path)
}

// checkStartPath has the transaction retried in a new session (StartPathError) if the DDL d may run an extension's script, and this session connected
// with another search_path than the client's did, which the script could read. Only a transaction's first such statement is checked: a configuration
// reload may give later ones another path, and no session could match both.
func (t *applyTxn) checkStartPath(d ddltext.Message) error {
	if d.StartPath == nil || t.pathChecked {
		return nil
	}
	if t.pathChecked = *d.StartPath == t.startPath; t.pathChecked {
		return nil
	}
	return &BrokenError{&StartPathError{*d.StartPath}}
}
