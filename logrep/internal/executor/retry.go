package executor

import (
	"errors"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/logrep/nodestate"
)

// Curable reports in again whether a transaction that failed to apply with err may succeed if it is retried, and prepares s for the retry. news is
// true if the retry will avoid the error in a new way, such as skipping a constraint or sending rows one by one, which can happen only a limited
// number of times. s may be nil.
func (s *Session) Curable(err error) (again, news bool) {
	var broken *BrokenError
	if errors.As(err, &broken) {
		return true, false // The connection was lost before PREPARE, or the transaction is known not to be prepared.
	}
	if s != nil && (s.mayBeRenumbered(err) || s.mayLackParent(err)) {
		return true, true
	}
	var st *stmtError
	if !errors.As(err, &st) || s == nil {
		return false, false
	}
	if met, yielded := s.yieldHead(st); met {
		return true, yielded
	}
	switch st.err.Code {
	case mtm.CodeQueryCanceled, "42710", pgpool.CodeDeadlock:
		// These errors are worth a retry: a late cancel signal that was meant for the worker's previous transaction, a deadlock within this node, and
		// a transaction name (GID) that is already prepared, which the caller then checks for and counts as success (see Applier.attempt).
		return true, false
	}
	if st.err.Routine == "CheckCmdReplicaIdentity" && st.rel != nil && st.rel.facts != nil && st.rel.facts.Virtual {
		// PostgreSQL refuses to update a published table with a virtual generated column and REPLICA IDENTITY FULL. It caches that check's result, so
		// mtm.allow_changes had it made while mtm's publication was hidden. The cached result was lost, and the retry renews it.
		return true, false
	}
	if s.tampered(st) || s.lapsed(st) || s.setFailed(err) || s.feedAppeared(st) {
		return true, true
	}
	if _, missing := missingRow(err); missing {
		return false, false
	}
	if _, _, missing := missingParent(err); missing {
		return false, false
	}
	if st.rel != nil && s.learnFrom(st) {
		return true, true
	}
	switch st.err.Code[:2] {
	case "42", "0A", "26", "22": // These errors may come from a statement that was prepared before its table changed.
		if s.stale {
			s.stale = false
			return s.forget() == nil, false
		}
	}
	again = s.waive(st, nodestate.ChecksUnstable)
	return again, again
}

// learnFrom adopts the workaround that the error st calls for: comparing the table's key as text, setting a search_path, or reading privileges
// again. It reports whether the workaround is new, so that a retry may succeed.
func (s *Session) learnFrom(st *stmtError) bool {
	switch {
	case st.rel.oddKey() && st.rel.cannotCompare(st.err) && s.learn(st.rel, quirkTextKey):
		return true
	case pgpool.NeedsPath(st.err):
		return s.learnServerPath() == nil && s.learn(st.rel, quirkPath)
	}
	return s.revoked(st)
}

// keyTypeTrouble has the SQLSTATEs with which "key = $1" fails if the key's type has no "=" operator, or if PostgreSQL infers a parameter type that
// cannot parse the key's text: record for a composite, or oid for regclass.
var keyTypeTrouble = map[string]bool{mtm.CodeNotSupported: true, "22P02": true, "42883": true, "42725": true}

// oddKey reports whether a column of rel's key has a type other than the common built-in ones (sameAsText), so that comparing it with "=" may fail.
func (rel *applyRel) oddKey() bool {
	for _, c := range rel.Columns {
		if c.Key && !sameAsText[c.Type] {
			return true
		}
	}
	return false
}

// learn records that table rel needs the workaround q, and reports whether that is new. If so, it drops the session's prepared statements.
func (s *Session) learn(rel *applyRel, q quirk) bool {
	if s.quirks[rel.name]&q != 0 {
		return false
	}
	s.quirks[rel.name] |= q
	return s.forget() == nil
}
