package executor

import (
	"maps"
	"slices"
	"strconv"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/nodestate"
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

// checksSQL classifies the CHECK constraints of table r by whether they can be run again on a replicated row, as a nodestate.CheckKind:
// none, immutable, possibly giving another result here, or possibly writing. It searches the parsed expressions, because pg_depend
// omits built-in functions. An expression with a parse node outside immutableNodes is not immutable, and may write if it depends on a
// user's object, such as a data type.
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
	// MaxLapses is how often a transaction is retried because a relation cache reload, as after ANALYZE, turned on triggers that were off only in
	// that cache (mtm.suspend). They are then disabled in the catalog. The replica role alone does not stop ENABLE ALWAYS triggers.
	MaxLapses    = 2
	firstUserOID = 16384 // firstUserOID is the lowest OID of an object that is not built in (PostgreSQL's FirstNormalObjectId).
)

// suspensions records the tables whose triggers and constraints a session has turned off, and how the current transaction's retry must avoid earlier
// errors, as by skipping a constraint or not batching rows. The maps are keyed by quoted table name.
type suspensions struct {
	// cached has the tables whose triggers or checks were turned off for replicated rows by a deliberately stale entry in this session's relation
	// cache (mtm.suspend). They must be reloaded before DDL, which must see their real definitions.
	cached map[string]bool

	// nextTransaction resets all of the following fields.
	//
	// relied has the tables whose triggers and rules are off, for the current attempt, only in the session's relation cache. The attempt fails at its
	// end if a cache reload has turned them on again. The value is true if CHECK constraints are off too.
	relied map[string]bool
	lapses int
	// domains has the tables in which a domain's CHECK may have rejected a replicated row. The transaction is applied again with those checks
	// disabled, because the row passed them on its own node, and they may depend on the time or the session.
	domains map[string]bool
	// bounds has the partitions whose partition constraint rejected a replicated row, so that the retry disables that constraint.
	bounds map[string]bool
	nulls  map[string]bool // nulls has the tables whose NOT VALID NOT NULL constraints must be disabled, since older rows may contain a NULL.

	// renumbered has the tables in which a replicated UPDATE found no row, perhaps because it changes an identity column. The first attempt assumes
	// that it does not, and puts the column's new value in the WHERE clause. The retry leaves it out (see mayBeRenumbered).
	renumbered map[string]bool
	// referring has the tables in which a replicated UPDATE may have failed because the row that its foreign key refers to does not exist yet. When
	// the transaction is applied again, it checks their foreign keys at its end, not in each UPDATE (see mayLackParent).
	referring map[string]bool
	// singly has the tables on which a multi-row statement failed, so that the retry sends one row per statement (see setFailed).
	singly map[string]bool
	// wary is set if a user's function has run PREPARE or DEALLOCATE in this session while the transaction was applied. It may have replaced the
	// worker's prepared statements, so the retry reuses none (see tampered).
	wary bool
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

// nextTransaction forgets what the failed attempts to apply the previous transaction had shown to be needed, such as disabling a constraint or
// sending a table's rows one by one.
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
	checks := rel.facts.Checks == nodestate.ChecksVolatile || rel.quirk&quirkUnchecked != 0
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

// disableWaived disables the domain checks, partition bounds and NOT NULL constraints of rel that rejected a row in an earlier attempt to apply this
// transaction, since the row's own node has accepted it. They can be turned off only in the catalog, which is restored before the transaction ends or
// runs DDL.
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

// suspendCode keeps rel's triggers and rules, and its CHECK constraints if checks is set, from running again for replicated rows. It disables them in
// a subtransaction and rolls back, which leaves no lock, but leaves them off in the session's stale relation cache. If cache reloads have spoiled
// MaxLapses attempts, it disables them in the catalog for the transaction instead.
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
	// Restore the catalog in reverse order, because the checks of one domain may have been disabled twice, for two tables that use it.
	t.undo = append(undo, t.undo...)
	return err
}

// resume queues statements that enable the triggers and checks that were disabled in the catalog to apply replicated rows. For those that were off
// only in the session's stale relation cache, it queues a check that fails the attempt if the cache was reloaded, since they may have run. All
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

// beforeMessage prepares for a logical message that may be DDL. It restores the triggers and constraints that the worker turned off to apply rows,
// because DDL must see the tables' real definitions. It also checks the foreign keys of the rows applied so far, which otherwise happens at the end,
// because DDL may rename or drop the referenced tables.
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

// lapsed reports whether triggers or checks became active again during a transaction that failed with st and was rolled back. The worker had turned
// them off only in its session's relation cache, which PostgreSQL may reload from the catalog at any time. A trigger may then have caused the
// failure, whatever the error says, so the transaction must be retried.
func (s *Session) lapsed(st *stmtError) bool {
	lapsed := st.err.Code == codeLapsed
	for name, checks := range s.waived.relied {
		lapsed = lapsed || pgpool.SQLState(s.simple(requireSuspended(name, checks))) == codeLapsed
	}
	clear(s.waived.relied)
	if lapsed {
		s.waived.lapses++
	}
	return lapsed
}

// waive makes the next attempt to apply a transaction skip the constraints that may have caused the error st, since the rows' own node has already
// accepted them. It reports whether it found any new ones to skip. A CHECK can fail with any error that its functions raise. With from =
// ChecksUnstable, a table's CHECK constraints are skipped only if their result may differ between nodes; with ChecksImmutable, always.
func (s *Session) waive(st *stmtError, from nodestate.CheckKind) bool {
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
