package advise

import (
	"slices"
	"strings"
)

// pg_stat_statements records a role, but no session. So on a node mtm's statements are told from the clients' by their text.

// author is who ran a statement.
type author int

const (
	anyRole    author = iota // the gateway runs statements as the client's role, and mtmd applies rows as the table's owner
	sharedRole               // mtmd's role, which clients seem to use too
	mtmdAlone                // mtmd's role, which no client seems to use
)

// hiddenLocks is what the gateway puts for a client's pg_locks, around a constant.
var hiddenLocks = [2][]string{
	strings.Fields("pg_catalog . pg_locks where classid operator ( pg_catalog . <> )"),
	strings.Fields("or classid is null"),
}

// asClientWrote takes the gateway's rewriting out of a statement. ok reports that there was some, so that the statement is a client's.
func asClientWrote(w words) (original words, ok bool) {
	for i := 0; i < len(w); i++ {
		after := i + len(hiddenLocks[0]) + 1
		switch {
		case w.phrase(i, hiddenLocks[0]...) && w.phrase(after, hiddenLocks[1]...):
			original, ok = append(original, word{"pg_locks", bare}), true
			i = after + len(hiddenLocks[1]) - 1
		case w.phrase(i, "mtm", ".") && redirected(w.at(i+2).text):
			ok = true
			i++
		default:
			original = append(original, w[i])
		}
	}
	return original, ok
}

// redirected reports whether the gateway sends a client's calls of a function to schema mtm.
func redirected(function string) bool {
	return function == "setval" || slices.Contains(advisoryLockFunctions, function) || strings.HasPrefix(function, "pg_advisory_unlock")
}

// ofClients gives the statements of one text as a client wrote them, or none if the text is mtm's.
func ofClients(all []statement, by author) []statement {
	if by == mtmdAlone {
		return nil
	}
	var originals []statement
	own, rewritten := false, false
	for _, s := range all {
		w, changed := asClientWrote(s.words)
		originals = append(originals, statement{w, s.place})
		rewritten = rewritten || changed
		own = own || w.some(marksMtm) || by == sharedRole && w.some(marksMtmd)
	}
	if own && !rewritten {
		return nil
	}
	return originals
}

// marksMtm matches what mtm writes in the sessions of any role: its own names, and names that no search_path can change.
func marksMtm(w words, i int) bool {
	switch {
	case w.names(i, "mtm"):
		return w.is(i+1, ".")
	case w.phrase(i, "pg_catalog", "."):
		return w.is(i-1, "::") || w.phrase(i-2, "lock", "table") || w.phrase(i-2, "operator", "(") ||
			w.calls(i+2, "pg_backend_pid", "pg_current_xact_id_if_assigned", "pg_logical_emit_message")
	case w.is(i, "only"): // a table that is locked, emptied or written for another node
		return w.phrase(i-2, "lock", "table") || w.at(i+1).form == quoted && w.is(i+2, ".") && w.at(i+3).form == quoted
	}
	return w.at(i).form != literal && strings.HasPrefix(w.at(i).text, "_mtm_")
}

// marksMtmd matches what only mtmd's own sessions add to that: they change settings and origins, read the system's tables, and cast process ids.
func marksMtmd(w words, i int) bool {
	if w.phrase(i, "alter", "system") || w.calls(i, "pg_replication_origin_session_setup") {
		return true
	}
	if w.at(i).form != bare || !strings.HasPrefix(w.at(i).text, "pg_") {
		return false
	}
	return !w.is(i+1, "(") || w.calls(i, "pg_cancel_backend", "pg_terminate_backend", "pg_blocking_pids") && w.near(i).some(phrase("::", "int4")) ||
		w.calls(i, "pg_notify") && w.near(i).mentions("unnest")
}
