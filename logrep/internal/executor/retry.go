package executor

import (
	"errors"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm"
	"mtm/logrep/internal/catalog"
)

const CodeDeadlock = "40P01" // deadlock_detected

// Curable prepares s for another try, if one may succeed where err came from. news: something was learned of a table,
// which can happen only so often. s may be nil.
func (s *Session) Curable(err error) (again, news bool) {
	var broken *BrokenError
	if errors.As(err, &broken) {
		return true, false // connection lost before PREPARE, or PREPARE certainly undone
	}
	if s != nil && (s.mayBeRenumbered(err) || s.mayLackParent(err)) {
		return true, true
	}
	var st *stmtError
	if !errors.As(err, &st) || s == nil {
		return false, false
	}
	switch st.err.Code {
	case mtm.CodeQueryCanceled, "42710", CodeDeadlock:
		return true, false // somebody else's cancel; prepared before, see attempt; a cycle within this node
	}
	if st.err.Routine == "CheckCmdReplicaIdentity" && st.rel != nil && st.rel.facts != nil && st.rel.facts.Virtual {
		return true, false // the table was reloaded after mtm.allow_changes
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
	case "42", "0A", "26", "22": // a statement prepared before the table changed?
		if s.stale {
			s.stale = false
			return s.forget() == nil, false
		}
	}
	again = s.waive(st, catalog.ChecksUnstable)
	return again, again
}

// learnFrom notes what an error says of its table, and reports whether that was news.
func (s *Session) learnFrom(st *stmtError) bool {
	switch {
	case st.rel.oddKey() && st.rel.cannotCompare(st.err) && s.learn(st.rel, quirkTextKey):
		return true
	case NeedsPath(st.err):
		return s.learnServerPath() == nil && s.learn(st.rel, quirkPath)
	}
	return s.revoked(st)
}

// NeedsPath reports whether a function did not find what it names without a schema: a function, table, type, text search configuration, or a schema of
// search_path.
func NeedsPath(err error) bool {
	var pg *pgconn.PgError
	return errors.As(err, &pg) && pg.Where != "" && slices.Contains([]string{"42883", "42P01", "42704", "3F000"}, pg.Code)
}

// keyTypeTrouble are the errors of "key = $1" when PostgreSQL infers a type for the parameter that cannot read what the
// key's own type wrote: record for a composite, oid for regclass; and of a key type without "=".
var keyTypeTrouble = map[string]bool{mtm.CodeNotSupported: true, "22P02": true, "42883": true, "42725": true}

// oddKey reports whether the key has a type other than the usual ones.
func (rel *applyRel) oddKey() bool {
	for _, c := range rel.Columns {
		if c.Key && !sameAsText[c.Type] {
			return true
		}
	}
	return false
}

// learn notes what a table needs, and reports whether that was news.
func (s *Session) learn(rel *applyRel, q quirk) bool {
	if s.quirks[rel.name]&q != 0 {
		return false
	}
	s.quirks[rel.name] |= q
	return s.forget() == nil
}
