package executor

import (
	"maps"
	"slices"
	"strconv"

	"mtm"
	"mtm/logrep/internal/catalog"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/pgoutput"
)

// The origin has run a table's triggers, rules and checks, and its payload holds all that they did. session_replication_role keeps
// most triggers from running again here, but not those that are ENABLE ALWAYS or REPLICA, nor a CHECK whose result depends on the
// time, the session or other tables. Stock PostgreSQL has no setting for those, so there are two ways, both in sql/schema/apply.sql:
//
//   - To suspend: the catalog is changed in a subtransaction, the session caches the table, and the subtransaction is rolled back. That
//     holds no lock and nobody else sees it. It lasts until the session reloads the table, which ANALYZE can cause at any time. So a
//     transaction verifies at its end that this did not happen, and is repeated if it did.
//   - To disable: the catalog is changed in the transaction itself, and put back before the transaction ends or runs DDL. That always
//     works, but locks catalog rows, so two such transactions conflict. It is for a transaction whose suspensions keep lapsing, for
//     TRUNCATE, and for what cannot be suspended: the checks of domains, the bounds of a partition, and a NOT NULL that is NOT VALID.
//
// Checks run until one fails, unless they may write. Any function that is not in C may, through another, whatever it is declared to be.

// checksSQL is the catalog.CheckKind of table r. It reads the parsed expressions, since pg_depend leaves out PostgreSQL's own functions.
// Only the listed kinds of node count as immutable. The others can reach users' code only through a type, on which the check then depends.
const checksSQL = `(SELECT COALESCE(pg_catalog.max(GREATEST(
    CASE WHEN c.conbin::pg_catalog.text !~ '[{](?!(` + immutableNodes + `) )' THEN CASE WHEN c.convalidated THEN 1 ELSE 2 END
      WHEN EXISTS (SELECT FROM pg_catalog.pg_depend d WHERE d.classid = c.tableoid AND d.objid = c.oid
        AND d.refclassid <> 'pg_catalog.pg_class'::pg_catalog.regclass) THEN 3 ELSE 2 END,
    (SELECT pg_catalog.max(CASE WHEN p.provolatile = 'v' OR p.oid >= 16384 AND l.lanname NOT IN ('c', 'internal') THEN 3
        WHEN p.oid >= 16384 OR p.provolatile <> 'i' THEN 2 END)
      FROM pg_catalog.regexp_matches(c.conbin::pg_catalog.text, ':(?:op)?funcid (\d+)', 'g') f (n)
      JOIN pg_catalog.pg_proc p ON p.oid = f.n[1]::pg_catalog.oid JOIN pg_catalog.pg_language l ON l.oid = p.prolang))), 0)
  FROM pg_catalog.pg_constraint c WHERE c.conrelid = r.oid AND c.contype = 'c')`

// immutableNodes compute nothing but by the functions that they name.
const immutableNodes = "VAR|CONST|FUNCEXPR|OPEXPR|DISTINCTEXPR|NULLIFEXPR|SCALARARRAYOPEXPR|BOOLEXPR|NULLTEST|BOOLEANTEST|RELABELTYPE|COLLATE|COLLATEEXPR|" +
	"CASE|CASEEXPR|WHEN|CASEWHEN|CASETESTEXPR|COALESCE|COALESCEEXPR|ARRAY|ARRAYEXPR|ARRAYCOERCEEXPR|ROW|ROWEXPR|FIELDSELECT|SUBSCRIPTINGREF"

// replaysSQL reports whether table r has a user's trigger or rule that would fire in a session that replicates.
const replaysSQL = `(EXISTS (SELECT FROM pg_catalog.pg_trigger t WHERE t.tgrelid = r.oid AND t.tgenabled IN ('A', 'R') AND NOT t.tgisinternal)
  OR EXISTS (SELECT FROM pg_catalog.pg_rewrite w WHERE w.ev_class = r.oid AND w.ev_enabled IN ('A', 'R')))`

const (
	codeLapsed         = "MTM01" // of mtm.require_suspended
	CodeCheckViolation = "23514"
	codeNotNull        = "23502"
	MaxLapses          = 2     // of one transaction; then it disables
	firstUserOID       = 16384 // PostgreSQL's FirstNormalObjectId
)

// suspensions is what a session knows of that. Tables go by quoted name.
type suspensions struct {
	cached map[string]bool // the session's cache may differ from the catalog

	// Of the transaction that is being tried:
	relied  map[string]bool // suspended in this try; true: with their checks
	lapses  int
	domains map[string]bool // the checks of its domains are to be disabled
	bounds  map[string]bool // its partition bounds are
	nulls   map[string]bool // its NOT NULL constraints that are NOT VALID are: rows that are older than those may have a NULL

	renumbered map[string]bool // see mayBeRenumbered
	referring  map[string]bool // see mayLackParent
	singly     map[string]bool // see setFailed
	wary       bool            // see tampered
	reread     bool            // see revoked
}

func newSuspensions() suspensions {
	return suspensions{
		cached: map[string]bool{}, relied: map[string]bool{}, domains: map[string]bool{}, bounds: map[string]bool{}, renumbered: map[string]bool{},
		nulls: map[string]bool{}, referring: map[string]bool{}, singly: map[string]bool{},
	}
}

// nextTransaction forgets what the last one needed.
func (s *suspensions) nextTransaction() {
	s.lapses, s.wary, s.reread = 0, false, false
	clear(s.relied)
	clear(s.domains)
	clear(s.bounds)
	clear(s.nulls)
	clear(s.renumbered)
	clear(s.referring)
	clear(s.singly)
}

// suspend keeps rel's triggers, rules and checks from running, as far as is needed, until resume.
func (t *applyTxn) suspend(rel *applyRel) error {
	checks := rel.facts.Checks == catalog.ChecksVolatile || rel.quirk&quirkUnchecked != 0
	code := checks || rel.facts.Replays || rel.takesValues()
	waived := t.waived.domains[rel.name] || t.waived.bounds[rel.name] || t.waived.nulls[rel.name]
	if !code && !waived && !rel.facts.Virtual || slices.Contains(t.quiet, rel.name) {
		return nil
	}
	t.quiet = append(t.quiet, rel.name)
	if err := t.disableWaived(rel); err != nil {
		return err
	}
	if code {
		if err := t.suspendCode(rel, checks); err != nil {
			return err
		}
	}
	if !rel.facts.Virtual {
		return nil
	}
	return t.send(t.statement("SELECT mtm.allow_changes(ARRAY[$1::pg_catalog.regclass::pg_catalog.oid])"), postgres.Texts([]string{rel.name}), sentStmt{})
}

// disableWaived disables the constraints of rel that have refused a row in an earlier try, and cannot be suspended.
func (t *applyTxn) disableWaived(rel *applyRel) error {
	if t.waived.domains[rel.name] {
		if err := t.disable("SELECT mtm.disable_domain_checks($1)", rel.name); err != nil {
			return err
		}
	}
	if t.waived.bounds[rel.name] {
		if err := t.disable("SELECT mtm.set_enforcement('partition', $1::pg_catalog.regclass, 'false')", rel.name); err != nil {
			return err
		}
	}
	if t.waived.nulls[rel.name] {
		return t.disable(allowNullsSQL, rel.name)
	}
	return nil
}

// suspendCode suspends the triggers and rules of rel, and with checks its CHECK constraints. After too many lapses it disables them instead.
func (t *applyTxn) suspendCode(rel *applyRel, checks bool) error {
	if t.waived.lapses >= MaxLapses {
		return t.disable("SELECT mtm.disable_table_code($1, $2)", rel.name, strconv.FormatBool(checks))
	}
	t.waived.cached[rel.name], t.waived.relied[rel.name] = true, checks
	return t.send(t.statement("SELECT mtm.suspend($1, $2)"), postgres.Texts([]string{rel.name, strconv.FormatBool(checks)}), sentStmt{})
}

const allowNullsSQL = `SELECT mtm.set_enforcement('column not null', oid, 'false') FROM pg_catalog.pg_constraint
  WHERE conrelid = $1::pg_catalog.regclass AND contype = 'n' AND NOT convalidated ORDER BY oid`

// disable runs a query that changes the catalog, and keeps the statements that it returns for resume.
func (t *applyTxn) disable(sql string, params ...string) error {
	undo, err := t.rowsAgain(sql, params...)
	t.undo = append(undo, t.undo...) // the last first: two tables may have changed the same domain
	return err
}

// resume verifies what was suspended and puts back what was disabled. No row may be held back.
func (t *applyTxn) resume() {
	for _, name := range t.quiet {
		if checks, relied := t.waived.relied[name]; relied {
			t.sendOnce(requireSuspended(name, checks), sentStmt{})
		}
	}
	for _, sql := range t.undo {
		t.sendOnce(sql, sentStmt{})
	}
	t.quiet, t.undo = nil, nil
}

func requireSuspended(table string, checks bool) string {
	return "SELECT mtm.require_suspended(" + mtm.QuoteLiteral(table) + ", " + strconv.FormatBool(checks) + ")"
}

// beforeMessage is for a logical message that may be DDL, which must find the tables as the catalog has them, and may rename or drop
// what the rows so far refer to.
func (t *applyTxn) beforeMessage() error {
	if !t.job.Payload.Has(mtm.PayloadDDL) {
		return nil
	}
	t.resume()
	for _, name := range slices.Sorted(maps.Keys(t.waived.cached)) {
		t.sendOnce("SELECT mtm.reload_table(pg_catalog.to_regclass("+mtm.QuoteLiteral(name)+"))", sentStmt{})
	}
	if len(t.waived.cached) > 0 {
		if err := t.drain(); err != nil {
			return err
		}
		clear(t.waived.cached)
	}
	return t.checkReferences()
}

// lapsed reports whether a suspension ended during a transaction that failed with st and was rolled back. Then a trigger may have caused
// the failure, whatever it looks like, and the transaction is to be repeated.
func (s *Session) lapsed(st *stmtError) bool {
	lapsed := st.err.Code == codeLapsed
	for name, checks := range s.waived.relied {
		lapsed = lapsed || postgres.SQLState(s.simple(requireSuspended(name, checks))) == codeLapsed
	}
	clear(s.waived.relied)
	if lapsed {
		s.waived.lapses++
	}
	return lapsed
}

// waive has the next try leave out constraints that may have caused st, and reports whether there were any. A check fails with whatever
// its functions raise. from is the least kind of check that is waived.
func (s *Session) waive(st *stmtError, from catalog.CheckKind) bool {
	rel, code := st.rel, st.err.Code
	if rel == nil || rel.facts == nil || st.fk != nil || transient(code) || st.err.ConstraintName != "" && code != CodeCheckViolation {
		return false
	}
	switch {
	case code == CodeCheckViolation && st.err.Routine == "ExecPartitionCheckEmitError":
		return addOnce(s.waived.bounds, rel.name)
	case code == codeNotNull && st.err.ColumnName != "" && addOnce(s.waived.nulls, rel.name):
		return true
	case st.err.DataTypeName == "" && rel.facts.Checks >= from && s.learn(rel, quirkUnchecked):
		return true
	}
	userType := func(c pgoutput.Column) bool { return c.Type >= firstUserOID }
	return (slices.ContainsFunc(rel.Columns, userType) || len(rel.facts.Generated) > 0) && addOnce(s.waived.domains, rel.name)
}

// addOnce reports whether name is new in set.
func addOnce(set map[string]bool, name string) bool {
	had := set[name]
	set[name] = true
	return !had
}
