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

// The origin has already run a table's triggers, rules and checks, and the payload contains their effects. session_replication_role keeps most
// triggers from firing again here, but not those that are ENABLE ALWAYS or REPLICA. Nor does it skip a CHECK whose result depends on the time, the
// session or other tables. Stock PostgreSQL has no setting for those, so mtm has two methods, both in sql/schema/apply.sql:
//
//   - Suspending: the catalog is changed in a subtransaction, the session caches the table, and the subtransaction is rolled back. No lock remains,
//     and no other session sees the change. The effect lapses when the session reloads the table, which ANALYZE can cause at any time. So a
//     transaction verifies at its end that no reload happened, and is retried if one did.
//   - Disabling: the catalog is changed in the transaction itself, and restored before the transaction ends or runs DDL. This always works, but
//     locks catalog rows, so two such transactions conflict. It is used when suspensions keep lapsing, for TRUNCATE, and for what cannot be
//     suspended: the checks of domains, the bounds of a partition, and a NOT NULL constraint that is NOT VALID.
//
// CHECK constraints stay enabled until one fails, unless they may write. Any function that is not in C may write by calling another
// one, whatever its declared volatility.

// checksSQL selects the catalog.CheckKind of table r. It searches the parsed expressions, because pg_depend omits built-in functions.
// Only the node types in immutableNodes count as immutable. Other node types can reach user code only through a data type, on which
// the constraint then has a dependency.
const checksSQL = `(SELECT COALESCE(pg_catalog.max(GREATEST(
    CASE WHEN c.conbin::pg_catalog.text !~ '[{](?!(` + immutableNodes + `) )' THEN CASE WHEN c.convalidated THEN 1 ELSE 2 END
      WHEN EXISTS (SELECT FROM pg_catalog.pg_depend d WHERE d.classid = c.tableoid AND d.objid = c.oid
        AND d.refclassid <> 'pg_catalog.pg_class'::pg_catalog.regclass) THEN 3 ELSE 2 END,
    (SELECT pg_catalog.max(CASE WHEN p.provolatile = 'v' OR p.oid >= 16384 AND l.lanname NOT IN ('c', 'internal') THEN 3
        WHEN p.oid >= 16384 OR p.provolatile <> 'i' THEN 2 END)
      FROM pg_catalog.regexp_matches(c.conbin::pg_catalog.text, ':(?:op)?funcid (\d+)', 'g') f (n)
      JOIN pg_catalog.pg_proc p ON p.oid = f.n[1]::pg_catalog.oid JOIN pg_catalog.pg_language l ON l.oid = p.prolang))), 0)
  FROM pg_catalog.pg_constraint c WHERE c.conrelid = r.oid AND c.contype = 'c')`

// immutableNodes lists, as a regular expression, the expression node types of PostgreSQL that call no function except those that they name.
const immutableNodes = "VAR|CONST|FUNCEXPR|OPEXPR|DISTINCTEXPR|NULLIFEXPR|SCALARARRAYOPEXPR|BOOLEXPR|NULLTEST|BOOLEANTEST|RELABELTYPE|COLLATE|COLLATEEXPR|" +
	"CASE|CASEEXPR|WHEN|CASEWHEN|CASETESTEXPR|COALESCE|COALESCEEXPR|ARRAY|ARRAYEXPR|ARRAYCOERCEEXPR|ROW|ROWEXPR|FIELDSELECT|SUBSCRIPTINGREF"

// replaysSQL selects whether table r has a user's trigger or rule that fires even with session_replication_role = replica.
const replaysSQL = `(EXISTS (SELECT FROM pg_catalog.pg_trigger t WHERE t.tgrelid = r.oid AND t.tgenabled IN ('A', 'R') AND NOT t.tgisinternal)
  OR EXISTS (SELECT FROM pg_catalog.pg_rewrite w WHERE w.ev_class = r.oid AND w.ev_enabled IN ('A', 'R')))`

const (
	// codeLapsed is the SQLSTATE that mtm.require_suspended raises if triggers or checks that were turned off only in the session's relation cache
	// are active again, because PostgreSQL has reloaded the table.
	codeLapsed         = "MTM01"
	CodeCheckViolation = "23514"
	codeNotNull        = "23502"
	// MaxLapses is how often a cache reload may reactivate the triggers that an applied transaction has turned off in its session's relation cache.
	// After that many retries, the transaction disables them in the catalog instead.
	MaxLapses    = 2
	firstUserOID = 16384 // firstUserOID is the lowest OID of an object that is not built in (PostgreSQL's FirstNormalObjectId).
)

// suspensions records the tables whose triggers and constraints a session has turned off, and the workarounds that failed attempts of the current
// transaction have shown to be needed. The maps are keyed by quoted table name.
type suspensions struct {
	// cached has the tables whose triggers or checks this session has turned off in its relation cache only. DDL must reload those tables first.
	cached map[string]bool

	// The fields from relied on apply only to the current transaction, and are reset by nextTransaction.
	//
	// relied has the tables whose triggers and rules this attempt has turned off in the relation cache, and must verify to be still off at its end.
	// The value is true if their CHECK constraints are off too.
	relied map[string]bool
	lapses int
	// domains has the tables in which a domain's CHECK may have rejected a replicated row, so that the retry disables those checks.
	domains map[string]bool
	// bounds has the partitions whose partition constraint rejected a replicated row, so that the retry disables that constraint.
	bounds map[string]bool
	nulls  map[string]bool // nulls has the tables whose NOT VALID NOT NULL constraints must be disabled, since older rows may contain a NULL.

	renumbered map[string]bool // renumbered has the tables in which an UPDATE may change an identity column (see mayBeRenumbered).
	// referring has the tables in which an UPDATE may have missed its foreign key's parent row. The retry checks their foreign keys at the end of the
	// transaction, not in each UPDATE (see mayLackParent).
	referring map[string]bool
	// singly has the tables on which a multi-row statement failed, so that the retry sends one row per statement (see setFailed).
	singly map[string]bool
	wary   bool // wary is set if user code has changed prepared statements, so none may be reused (see tampered).
	// reread is set once a permission error has made this transaction discard the cached table privileges and retry, which
	// it does only once (see revoked).
	reread bool
}

func newSuspensions() suspensions {
	return suspensions{
		cached: map[string]bool{}, relied: map[string]bool{}, domains: map[string]bool{}, bounds: map[string]bool{}, renumbered: map[string]bool{},
		nulls: map[string]bool{}, referring: map[string]bool{}, singly: map[string]bool{},
	}
}

// nextTransaction clears the workarounds that the previous transaction needed.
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

// suspend turns off those triggers, rules and constraints of rel that must not run again on this node, until resume is called.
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

// disableWaived disables, in the catalog, the domain checks, partition bounds and NOT NULL constraints of rel that rejected a row in an earlier
// attempt. These cannot be turned off in the session's cache alone.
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

// suspendCode turns off rel's triggers and rules in the session's cache, and also its CHECK constraints if checks is set. After cache reloads have
// undone that MaxLapses times, it disables them in the catalog instead.
func (t *applyTxn) suspendCode(rel *applyRel, checks bool) error {
	if t.waived.lapses >= MaxLapses {
		return t.disable("SELECT mtm.disable_table_code($1, $2)", rel.name, strconv.FormatBool(checks))
	}
	t.waived.cached[rel.name], t.waived.relied[rel.name] = true, checks
	return t.send(t.statement("SELECT mtm.suspend($1, $2)"), postgres.Texts([]string{rel.name, strconv.FormatBool(checks)}), sentStmt{})
}

const allowNullsSQL = `SELECT mtm.set_enforcement('column not null', oid, 'false') FROM pg_catalog.pg_constraint
  WHERE conrelid = $1::pg_catalog.regclass AND contype = 'n' AND NOT convalidated ORDER BY oid`

// disable runs a query that changes the catalog and returns the statements that undo the change. It saves those statements for resume.
func (t *applyTxn) disable(sql string, params ...string) error {
	undo, err := t.rowsAgain(sql, params...)
	t.undo = append(undo, t.undo...) // Undo in reverse order, because two tables may have changed the same domain.
	return err
}

// resume queues statements that verify that suspended triggers and checks have stayed off, and that restore those disabled in the catalog. All
// buffered rows must have been sent.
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

// beforeMessage prepares for a logical message that may be DDL. It restores suspended triggers and constraints, because DDL must see the tables as
// the catalog has them. It also checks pending foreign keys, because DDL may rename or drop the parent tables.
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

// lapsed reports whether a cache reload reactivated suspended triggers or checks during a transaction that failed with st and was rolled back. A
// trigger may then have caused the failure, whatever the error says, so the transaction must be retried.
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

// waive makes the next attempt to apply a transaction skip the constraints that may have caused the error st, since the rows' own node has already
// accepted them. It reports whether it found any new ones to skip. A CHECK can fail with any error that its functions raise. A table's CHECK
// constraints are skipped only if they are at least as unreliable as the level from.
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

// addOnce adds name to set, and reports whether it was missing before.
func addOnce(set map[string]bool, name string) bool {
	had := set[name]
	set[name] = true
	return !had
}
