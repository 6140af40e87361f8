package executor

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/text/anybytes"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/textform"
	"mtm/logrep/nodestate"
	"mtm/logrep/pgoutput"
)

// PostgreSQL checks foreign keys, and unique keys that are DEFERRABLE, by triggers, and in a session that replicates they
// do not fire. The origin has checked, but against what it saw. So a worker checks again, at the end of the transaction, as
// constraints may be deferred:
//
//   - Of each row that refers to another the parent is locked FOR KEY SHARE, as at the origin. So on every node who
//     deletes a parent, or changes its key, and who refers to it meet at that row's lock, and one of them gives way; what the
//     parent's own triggers do (RESTRICT, CASCADE) was done at the origin under the same lock, on all rows there were.
//     If all that the transaction has seen is finished here, a parent that is missing is one that the origin did not look for
//     (session_replication_role = replica, a key that is NOT VALID), and the row is accepted. Had the origin found it, it would hold its lock, and
//     whoever deletes it could not have prepared there. A parent must be there if the payload comes early, and must not vanish during the wait for its lock.
//   - The triggers of DEFERRABLE keys are made to fire always (sql/schema), and deferred up to PREPARE TRANSACTION.
//
// Recovery checks nothing: what it applies was decided by those who did.

// Foreign keys with PERIOD (18) are left out: a range is covered by several parents. The footprint has their locks.
var factsSQL = `SELECT (` + textform.TablePartsSQL + `SELECT pg_catalog.json_build_object(
  'fks', COALESCE((SELECT pg_catalog.json_agg(pg_catalog.json_build_object('name', c.conname,
      'parent', CASE p.relkind WHEN 'p' THEN '' ELSE 'ONLY ' END || pg_catalog.format('%I.%I', n.nspname, p.relname),
      'table', pg_catalog.format('%I.%I', n.nspname, p.relname), 'rights', mtm.rights_on(p.oid),
      'casts', EXISTS (SELECT FROM ROWS FROM (pg_catalog.unnest(c.conkey), pg_catalog.unnest(c.confkey)) k (child, parent)
          JOIN pg_catalog.pg_attribute ca ON ca.attrelid = c.conrelid AND ca.attnum = k.child
          JOIN pg_catalog.pg_attribute pa ON pa.attrelid = c.confrelid AND pa.attnum = k.parent WHERE ca.atttypid >= 16384 AND ca.atttypid <> pa.atttypid),
      'columns', (SELECT pg_catalog.json_agg(pg_catalog.json_build_object('name', ca.attname, 'parent', pg_catalog.quote_ident(pa.attname),
            'type', pg_catalog.format_type(bt.oid, -1), 'array', CASE WHEN bt.oid < 16384 THEN 'pg_catalog.text[]'
              WHEN bt.typarray <> 0 AND bt.typdelim = ',' THEN pg_catalog.format_type(bt.typarray, -1) END, 'equal', pg_catalog.format('OPERATOR(%I.%s)', opn.nspname, o.oprname),
            'left', (SELECT '::' || ` + operandSQL + `o.oprleft), 'right', (SELECT '::' || ` + operandSQL + `o.oprright)) ORDER BY k.n)
          FROM ROWS FROM (pg_catalog.unnest(c.conkey), pg_catalog.unnest(c.confkey), pg_catalog.unnest(c.conpfeqop)) WITH ORDINALITY AS k (child, parent, op, n)
          JOIN pg_catalog.pg_attribute ca ON ca.attrelid = c.conrelid AND ca.attnum = k.child
          JOIN pg_catalog.pg_attribute pa ON pa.attrelid = c.confrelid AND pa.attnum = k.parent
          CROSS JOIN LATERAL (WITH RECURSIVE base (oid) AS (SELECT ca.atttypid UNION ALL
                SELECT t.typbasetype FROM base b, LATERAL (SELECT * FROM pg_catalog.pg_type WHERE oid = b.oid OFFSET 0) t WHERE t.typtype = 'd')
              SELECT t.* FROM base b JOIN pg_catalog.pg_type t ON t.oid = b.oid WHERE t.typtype <> 'd' LIMIT 1) bt
          JOIN pg_catalog.pg_operator o ON o.oid = k.op JOIN pg_catalog.pg_namespace opn ON opn.oid = o.oprnamespace)))
    FROM pg_catalog.pg_trigger t JOIN pg_catalog.pg_constraint c ON c.oid = t.tgconstraint
    JOIN pg_catalog.pg_class p ON p.oid = c.confrelid JOIN pg_catalog.pg_namespace n ON n.oid = p.relnamespace
    WHERE t.tgrelid = r.oid AND t.tgfoid = 'pg_catalog."RI_FKey_check_ins"'::pg_catalog.regproc AND t.tgenabled <> 'D'
      AND (pg_catalog.to_jsonb(c) ->> 'conperiod') IS DISTINCT FROM 'true'), '[]'),
  'deferrable', EXISTS (SELECT FROM pg_catalog.pg_trigger t WHERE t.tgrelid = r.oid AND t.tgdeferrable
      AND t.tgfoid = 'pg_catalog.unique_key_recheck'::pg_catalog.regproc),
  'rights', mtm.rights_on(r.oid), 'calls', ` + callsSQL + `,
  'fires', EXISTS (SELECT FROM pg_catalog.pg_trigger t WHERE t.tgrelid = r.oid AND t.tgenabled IN ('A', 'R')
      AND t.tgfoid <> 'pg_catalog.unique_key_recheck'::pg_catalog.regproc AND t.tgfoid IS DISTINCT FROM pg_catalog.to_regproc('mtm.tell_settings')),
  'stored', ` + storedSQL + `, 'derives', ` + derivesSQL + `, 'rechecks', ` + rechecksSQL + `, 'aliases', ` + aliasPathsSQL + `,
  'told', EXISTS (SELECT FROM pg_catalog.pg_trigger t WHERE t.tgrelid = r.oid AND t.tgname = '!mtm_made' AND t.tgfoid = pg_catalog.to_regproc('mtm.tell_settings')),
  'xml', ` + textform.XMLPathsSQL + `, 'reshaped', ` + reshapedSQL + `,
  'types', (SELECT pg_catalog.json_object_agg(a.attname, pg_catalog.json_build_object('name', pg_catalog.format('%I.%I', n.nspname, y.typname),
        'oid', y.oid::pg_catalog.int8, 'array', CASE y.typdelim WHEN ',' THEN y.typarray::pg_catalog.int8 ELSE 0 END)) FROM pg_catalog.pg_attribute a
      JOIN pg_catalog.pg_type y ON y.oid = a.atttypid JOIN pg_catalog.pg_namespace n ON n.oid = y.typnamespace
      WHERE a.attrelid = r.oid AND a.attnum > 0),
  'key', (SELECT pg_catalog.json_agg(a.attname ORDER BY k.n) FROM (SELECT x.indkey, x.indnkeyatts FROM pg_catalog.pg_index x
        WHERE x.indrelid = r.oid AND (x.indisreplident OR x.indisprimary) AND x.indisvalid AND x.indimmediate ORDER BY x.indisreplident DESC LIMIT 1) x
      CROSS JOIN pg_catalog.unnest(x.indkey::pg_catalog.int2[]) WITH ORDINALITY k (attnum, n)
      JOIN pg_catalog.pg_attribute a ON a.attrelid = r.oid AND a.attnum = k.attnum WHERE k.n <= x.indnkeyatts),
  'referenced', EXISTS (SELECT FROM pg_catalog.pg_trigger t WHERE t.tgrelid = r.oid -- confrelid has no index
      AND (SELECT c.confrelid FROM pg_catalog.pg_constraint c WHERE c.oid = t.tgconstraint) = r.oid),
  'equal', ` + equalSQL + `, 'checks', ` + checksSQL + `, 'replays', ` + replaysSQL + `,
  'identity', (SELECT pg_catalog.json_agg(a.attname) FROM pg_catalog.pg_attribute a WHERE a.attrelid = r.oid AND a.attidentity = 'a'),
  'virtual', EXISTS (SELECT FROM pg_catalog.pg_attribute a WHERE a.attrelid = r.oid AND a.attgenerated = 'v')
      AND (SELECT c.relreplident = 'f' FROM pg_catalog.pg_class c WHERE c.oid = r.oid) AND pg_catalog.to_regproc('mtm.allow_changes') IS NOT NULL,
  'generated', (SELECT pg_catalog.json_agg(a.attname) FROM pg_catalog.pg_attribute a WHERE a.attrelid = r.oid AND a.attgenerated <> '')))
FROM (SELECT pg_catalog.to_regclass($1)::pg_catalog.oid AS oid) r WHERE r.oid IS NOT NULL`

// planningSQL has factsSQL planned once instead of six times, with its joins as they are written. They must be lookups however small the catalogs are,
// since the plan outlives their growth. NULL resets a setting.
const planningSQL = `SELECT pg_catalog.set_config('plan_cache_mode', $1, true), pg_catalog.set_config('join_collapse_limit', $2, true),
  pg_catalog.set_config('enable_hashjoin', $3, true), pg_catalog.set_config('enable_mergejoin', $3, true)`

// callsSQL is nodestate.TableFacts.Calls of table r. PostgreSQL records no dependency on its own functions.
const callsSQL = `EXISTS (SELECT FROM (SELECT 'pg_catalog.pg_class'::pg_catalog.regclass, r.oid
      UNION ALL SELECT 'pg_catalog.pg_class', x.indexrelid FROM pg_catalog.pg_index x WHERE x.indrelid = r.oid
      UNION ALL SELECT 'pg_catalog.pg_attrdef', d.oid FROM pg_catalog.pg_attrdef d
        JOIN pg_catalog.pg_attribute a ON a.attrelid = d.adrelid AND a.attnum = d.adnum WHERE d.adrelid = r.oid AND a.attgenerated <> '') o (class, id)
    JOIN pg_catalog.pg_depend d ON d.classid = o.class AND d.objid = o.id
  WHERE d.refclassid IN ('pg_catalog.pg_proc'::pg_catalog.regclass, 'pg_catalog.pg_operator'::pg_catalog.regclass))`

// noParent is in the error of a check that found no parent.
const noParent = "mtm: parents: "

// initForeignKey makes the SQL of fk, whose rows are in child. Who has no parent may have gone, too, in the same transaction: a row that is
// still there must have one. An empty child cannot be read with the rights that lock the parent: then every row counts as still there.
func initForeignKey(fk *nodestate.ForeignKey, child string) {
	one, many, unnest, gone, goneMany := "", "", "", "", ""
	var hidden []string // as unnest, but the planner sees no length, and so keeps one plan
	for i, c := range fk.Columns {
		n := strconv.Itoa(i + 1)
		if i > 0 {
			one, many = one+" AND ", many+" AND "
			gone, goneMany = gone+" AND ", goneMany+" AND "
		}
		one += c.Matches("$" + n)
		many += c.Matches("v.c" + n)
		array := "$" + n + "::" + cmp.Or(c.Array, "pg_catalog.text[]")
		if i == 0 {
			unnest = "SELECT pg_catalog.generate_series(1, pg_catalog.cardinality(" + array + ")) AS n"
		}
		unnest += ", pg_catalog.unnest(" + array + ") AS c" + n
		hidden = append(hidden, "pg_catalog.unnest((SELECT "+array+")) AS c"+n)
		has := "c." + postgres.QuoteIdent(c.Name) + "::pg_catalog.text" + equalOp
		gone += has + "$" + n + "::" + c.Type + "::pg_catalog.text"
		goneMany += has + "v.c" + n + "::" + c.Type + "::pg_catalog.text"
	}
	parent := "SELECT 1 FROM " + fk.Parent + " p WHERE "
	lockOne := func(match, unless string) string {
		return "WITH l AS MATERIALIZED (" + parent + match + " FOR KEY SHARE) SELECT CASE WHEN pg_catalog.count(*)" + equalOp + "0 AND EXISTS (" + unless + ") " +
			"THEN " + failWith(noParent) + " ELSE 1 END FROM l"
	}
	lockEach := func(unless string) string { // OFFSET 0 keeps the planner from hashing a whole table
		return "SELECT pg_catalog.count((" + lockOne(many, unless+" OFFSET 0") + ")) FROM (SELECT " + strings.Join(hidden, ", ") + ") v"
	}
	lockAll := func(unless string) string {
		return "WITH v AS MATERIALIZED (" + unnest + "), " +
			"l AS MATERIALIZED (SELECT v.n FROM v JOIN " + fk.Parent + " p ON " + many + " FOR KEY SHARE OF p) " +
			"SELECT pg_catalog.string_agg(n::pg_catalog.text, ' ') AS answer FROM v WHERE NOT n" + equalOp + "ANY (SELECT n FROM l) AND EXISTS (" + unless + ")"
	}
	children := "SELECT 1 FROM " + child + " c WHERE "
	fk.One, fk.Each, fk.Many = lockOne(one, children+gone), lockEach(children+goneMany), lockAll(children+goneMany)
	if child == "" {
		fk.One, fk.Each, fk.Many = lockOne(one, "SELECT"), lockEach("SELECT"), lockAll("SELECT")
	}
	fk.Lock, fk.LockEach, fk.LockMany = lockOne(one, parent+one), lockEach(parent+many), lockAll(parent+many)
}

// reference is a value of a foreign key whose parent is to be found.
type reference struct {
	rel    *applyRel
	fk     *nodestate.ForeignKey
	values [][]byte
}

// fkChecks is what a transaction has to check at its end.
type fkChecks struct {
	seen map[string]bool
	todo []reference
	open []reference // whose parent was not there at an earlier look: it may come
}

const (
	fkUnasked = 256  // so many are checked in the write that prepares
	FkMost    = 4096 // so many are held back; then they are checked, and those kept that have no parent yet
)

// relFK is a foreign key as a payload's relation has it: the columns by their place.
type relFK struct {
	fk    *nodestate.ForeignKey
	index []int
}

// learnState chooses where the transaction keeps what it learns of tables.
func (t *applyTxn) learnState() {
	if t.state == nil {
		t.state = t.cfg.Catalog.Current()
		if t.job.Payload.Has(mtm.PayloadDDL) {
			t.state = nodestate.NewState() // what is not committed is not for others
		}
	}
}

// learnFacts makes sure that rel's facts are known, and what they ask for is done.
func (t *applyTxn) learnFacts(rel *applyRel) error {
	t.learnState()
	if rel.state != t.state {
		facts, err := t.loadFacts(rel.name)
		if err != nil {
			return err
		}
		if !reflect.DeepEqual(rel.facts, facts) {
			rel.stmts = map[string]*applyStmt{}
		}
		rel.facts, rel.aliases = facts, facts.Aliases
		if err := t.learnActor(rel); err != nil {
			return err
		}
		rel.state = t.state
		rel.leaveOut(facts.Generated)
		rel.compareBy(facts)
		rel.numberBy(facts.Identity)
		rel.finder = rel.newFinder()
		rel.fks = rel.fks[:0]
		for _, fk := range facts.ForeignKeys {
			if index := rel.columnsOf(fk); index != nil {
				rel.fks = append(rel.fks, relFK{fk, index})
			}
		}
	}
	t.mayRun(rel.facts.Code)
	if rel.derived.writer != t.writer {
		if err := t.learnActor(rel); err != nil {
			return err
		}
	}
	if rel.derives && rel.facts.Rechecks != "" && rel.as.may(toInsert) && !slices.Contains(t.rechecks, rel) {
		t.rechecks = append(t.rechecks, rel)
	}
	if rel.facts.Deferrable && !t.deferred {
		t.deferred = true
		t.sendOnce("SET CONSTRAINTS ALL DEFERRED", sentStmt{})
	}
	t.planFor(rel)
	return t.suspend(rel)
}

// settle is for a table that changes next: PostgreSQL neither alters nor truncates one while it owes checks. What a key does not allow yet stays
// for the end.
func (t *applyTxn) settle() {
	if t.deferred {
		t.deferred, t.rechecks = false, nil
		t.runners.called = true
		t.queue(t.statement("SELECT mtm.check_deferred($1, true)"), [][]byte{t.serverPath}, sentStmt{})
	}
}

// leaveOut takes columns, which are generated here, out of rel and of each row of it: PostgreSQL 18 sends them.
func (rel *applyRel) leaveOut(columns []string) {
	if rel.sent == nil && len(columns) == 0 {
		return
	}
	if rel.sent == nil {
		rel.sent = rel.Columns
	}
	rel.Columns, rel.stmts = nil, map[string]*applyStmt{}
	for _, c := range rel.sent {
		if !slices.Contains(columns, c.Name) {
			rel.Columns = append(rel.Columns, c)
		}
	}
}

// strip leaves of a row what leaveOut has left of rel. What has another length than the columns that were sent stays as it is.
func (rel *applyRel) strip(row pgoutput.Tuple) pgoutput.Tuple {
	if len(rel.sent) == len(rel.Columns) || len(row) != len(rel.sent) {
		return row
	}
	kept := make(pgoutput.Tuple, 0, len(rel.Columns))
	for i, v := range row {
		if n := len(kept); n < len(rel.Columns) && rel.Columns[n].Name == rel.sent[i].Name {
			kept = append(kept, v)
		}
	}
	return kept
}

func (t *applyTxn) loadFacts(name string) (*nodestate.TableFacts, error) {
	if f := t.state.Get(name); f != nil {
		return f, nil
	}
	t.queue(t.lasting(planningSQL), [][]byte{[]byte("force_generic_plan"), []byte("1"), []byte("off")}, sentStmt{})
	rows, err := t.rowsAgain(factsSQL, name)
	if err != nil {
		return nil, err
	}
	t.queue(t.lasting(planningSQL), [][]byte{nil, nil, nil}, sentStmt{})
	if t.planning == planningGeneric {
		t.planning = planningUnset
	}
	if len(rows) == 0 { // nobody knows who will control a table of that name
		return nil, &stmtError{err: &pgconn.PgError{Severity: "ERROR", Code: "42P01", Message: "relation " + name + " does not exist"}}
	}
	f := &nodestate.TableFacts{}
	if err := anybytes.Unmarshal([]byte(rows[0]), f); err != nil {
		return nil, fmt.Errorf("foreign keys of %s: %w", name, err)
	}
	for _, fk := range f.ForeignKeys {
		if reachesParent(actor{Rights: f.Rights}, fk) {
			initForeignKey(fk, name)
		} else {
			initForeignKey(fk, "")
		}
	}
	f.Code = userCode(name, f)
	t.state.Put(name, f)
	return f, nil
}

// columnsOf finds the columns of fk in rel. nil: one is not in the payload (it is generated).
func (rel *applyRel) columnsOf(fk *nodestate.ForeignKey) []int {
	var index []int
	for _, c := range fk.Columns {
		for i, have := range rel.Columns {
			if have.Name == c.Name {
				index = append(index, i)
			}
		}
	}
	if len(index) != len(fk.Columns) {
		return nil
	}
	return index
}

// refer notes what a new row refers to. set, of an UPDATE, says which columns may be new.
func (t *applyTxn) refer(rel *applyRel, row pgoutput.Tuple, set []byte) {
	if t.fk == nil {
		return
	}
	for _, f := range rel.fks {
		values, ok := f.values(row, set)
		if !ok {
			continue
		}
		key := fmt.Appendf(nil, "%p", f.fk)
		for _, v := range values {
			key = append(strconv.AppendInt(append(key, ' '), int64(len(v)), 10), ' ')
			key = append(key, v...)
		}
		if !t.fk.seen[string(key)] {
			t.fk.seen[string(key)] = true
			t.fk.todo = append(t.fk.todo, reference{rel, f.fk, values})
		}
	}
}

// values are those of the foreign key in row. False: it refers to nothing, or to what it referred to before.
func (f relFK) values(row pgoutput.Tuple, set []byte) ([][]byte, bool) {
	changed := set == nil
	values := make([][]byte, 0, len(f.index))
	for _, i := range f.index {
		if row[i].Kind != pgoutput.Text {
			return nil, false
		}
		changed = changed || set[i] == 's'
		values = append(values, append([]byte{}, row[i].Data...)) // nil would be NULL, not an empty string
	}
	return values, changed
}

// checkIfFull checks what was noted, if that is much; what has no parent yet is kept.
func (t *applyTxn) checkIfFull() error {
	if t.fk == nil || len(t.fk.todo) < FkMost {
		return nil
	}
	if err := t.endHeld(); err != nil {
		return err
	}
	missing, err := t.missingParents(t.fk.todo)
	t.fk.open = append(t.fk.open, missing...)
	t.fk.todo, t.fk.seen = nil, map[string]bool{}
	return err
}

// forgetReferences drops what the rows of a table refer to: it is truncated, perhaps with their parents.
func (t *applyTxn) forgetReferences(rel *applyRel) {
	if t.fk == nil {
		return
	}
	gone := func(r reference) bool { return r.rel.name == rel.name }
	t.fk.todo, t.fk.open, t.fk.seen = slices.DeleteFunc(t.fk.todo, gone), slices.DeleteFunc(t.fk.open, gone), map[string]bool{}
}

// checkReferences locks every parent, at the transaction's end, and before DDL, which may rename or drop it. A parent that comes behind
// the DDL is the transaction's own.
func (t *applyTxn) checkReferences() error {
	if t.fk == nil {
		return nil
	}
	todo := append(t.fk.open, t.fk.todo...)
	t.fk.open, t.fk.todo = nil, nil
	clear(t.fk.seen)
	if len(todo) > fkUnasked {
		missing, err := t.missingParents(todo)
		if err == nil && len(missing) > 0 {
			err = &parentError{rel: missing[0].rel, fk: missing[0].fk}
		}
		return err
	}
	for len(todo) > 0 {
		var batch []reference
		batch, todo = sameKey(todo)
		if err := t.sendChecks(batch); err != nil {
			return err
		}
	}
	return nil
}

// sameKey splits off up to FkMost references that have the foreign key of the first.
func sameKey(refs []reference) (batch, rest []reference) {
	for _, r := range refs {
		if r.fk == refs[0].fk && len(batch) < FkMost {
			batch = append(batch, r)
		} else {
			rest = append(rest, r)
		}
	}
	return batch, rest
}

// sendChecks queues the statements that lock the parents of refs, which have one foreign key. They fail by themselves.
func (t *applyTxn) sendChecks(refs []reference) error {
	fk, a, err := t.parentCheck(refs[0].rel, refs[0].fk)
	if err != nil {
		return err
	}
	one, each, note := fk.Lock, fk.LockEach, sentStmt{rel: refs[0].rel, fk: refs[0].fk}
	if t.job.Payload.Has(mtm.PayloadEarly) {
		one, each = fk.One, fk.Each
	}
	if len(refs) > 1 && !slices.ContainsFunc(fk.Columns, func(c nodestate.FKColumn) bool { return c.Array == "" }) {
		return t.sendAs(a, t.statement(each), postgres.Texts(arrayLiterals(refs)), note)
	}
	for i := 0; i < len(refs) && err == nil; i++ {
		err = t.sendAs(a, t.statement(one), refs[i].values, note)
	}
	return err
}

// missingParents locks the parents of refs and returns those that have none.
func (t *applyTxn) missingParents(refs []reference) (missing []reference, err error) {
	t.planAsUsual()
	for len(refs) > 0 {
		var batch []reference
		batch, refs = sameKey(refs)
		fk := batch[0].fk
		found, err := t.lockParents(batch[0].rel, fk, arrayLiterals(batch))
		if err != nil {
			return nil, err
		}
		for text := range strings.FieldsSeq(found) {
			n, err := strconv.Atoi(text)
			if err != nil || n < 1 || n > len(batch) {
				return nil, fmt.Errorf("check of foreign key %s: row %q", fk.Name, text)
			}
			missing = append(missing, batch[n-1])
		}
	}
	return missing, nil
}

// lockParents locks the parents of the values in arrays, and lists the positions of those that have none, from 1.
func (t *applyTxn) lockParents(child *applyRel, of *nodestate.ForeignKey, arrays []string) (string, error) {
	fk, a, err := t.parentCheck(child, of)
	if err != nil {
		return "", err
	}
	if err := t.drain(); err != nil { // any error below is this check's
		return "", err
	}
	sql := fk.LockMany
	if t.job.Payload.Has(mtm.PayloadEarly) {
		sql = fk.Many
	}
	missing, err := t.askAs(a, t.statement(sql), arrays)
	if st, is := errors.AsType[*stmtError](err); is {
		st.rel, st.fk = child, of
	}
	return missing, err
}

// arrayLiterals has an array for each column of the foreign key that refs share.
func arrayLiterals(refs []reference) []string {
	arrays := make([]string, len(refs[0].values))
	for i := range arrays {
		var array []byte
		for _, r := range refs {
			array = appendElement(array, r.values[i])
		}
		arrays[i] = string(array) + "}"
	}
	return arrays
}
