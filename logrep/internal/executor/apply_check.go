package executor

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"mtm"
	"mtm/logrep/internal/catalog"
	"mtm/logrep/internal/postgres"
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

// Foreign keys with PERIOD (18) are left out: a range is covered by several parents.
const factsSQL = `SELECT pg_catalog.json_build_object(
  'fks', COALESCE((SELECT pg_catalog.json_agg(pg_catalog.json_build_object('name', c.conname,
      'parent', CASE p.relkind WHEN 'p' THEN '' ELSE 'ONLY ' END || pg_catalog.format('%I.%I', n.nspname, p.relname),
      'columns', (SELECT pg_catalog.json_agg(pg_catalog.json_build_object('name', ca.attname, 'parent', pg_catalog.quote_ident(pa.attname),
            'type', pg_catalog.format_type((WITH RECURSIVE base (oid) AS (SELECT ca.atttypid UNION ALL
                SELECT t.typbasetype FROM base b JOIN pg_catalog.pg_type t ON t.oid = b.oid WHERE t.typtype = 'd')
              SELECT b.oid FROM base b JOIN pg_catalog.pg_type t ON t.oid = b.oid WHERE t.typtype <> 'd'), -1), 'equal', pg_catalog.format('OPERATOR(%I.%s)', opn.nspname, o.oprname)) ORDER BY k.n)
          FROM ROWS FROM (pg_catalog.unnest(c.conkey), pg_catalog.unnest(c.confkey), pg_catalog.unnest(c.conpfeqop)) WITH ORDINALITY AS k (child, parent, op, n)
          JOIN pg_catalog.pg_attribute ca ON ca.attrelid = c.conrelid AND ca.attnum = k.child
          JOIN pg_catalog.pg_attribute pa ON pa.attrelid = c.confrelid AND pa.attnum = k.parent
          JOIN pg_catalog.pg_operator o ON o.oid = k.op JOIN pg_catalog.pg_namespace opn ON opn.oid = o.oprnamespace)))
    FROM pg_catalog.pg_trigger t JOIN pg_catalog.pg_constraint c ON c.oid = t.tgconstraint
    JOIN pg_catalog.pg_class p ON p.oid = c.confrelid JOIN pg_catalog.pg_namespace n ON n.oid = p.relnamespace
    WHERE t.tgrelid = r.oid AND t.tgfoid = 'pg_catalog."RI_FKey_check_ins"'::pg_catalog.regproc AND t.tgenabled <> 'D'
      AND (pg_catalog.to_jsonb(c) ->> 'conperiod') IS DISTINCT FROM 'true'), '[]'),
  'deferrable', EXISTS (SELECT FROM pg_catalog.pg_trigger t WHERE t.tgrelid = r.oid AND t.tgdeferrable
      AND t.tgfoid = 'pg_catalog.unique_key_recheck'::pg_catalog.regproc),
  'owner', COALESCE((SELECT o.rolname FROM pg_catalog.pg_class k JOIN pg_catalog.pg_roles o ON o.oid = k.relowner
      WHERE k.oid = r.oid AND NOT o.rolsuper), ''),
  'code', ` + codeSQL + `,
  'fires', EXISTS (SELECT FROM pg_catalog.pg_trigger t WHERE t.tgrelid = r.oid AND t.tgenabled IN ('A', 'R')
      AND t.tgfoid <> 'pg_catalog.unique_key_recheck'::pg_catalog.regproc),
  'types', (SELECT pg_catalog.json_object_agg(a.attname, pg_catalog.json_build_object('name', pg_catalog.format('%I.%I', n.nspname, y.typname),
        'oid', y.oid::pg_catalog.int8, 'array', CASE y.typdelim WHEN ',' THEN y.typarray::pg_catalog.int8 ELSE 0 END)) FROM pg_catalog.pg_attribute a
      JOIN pg_catalog.pg_type y ON y.oid = a.atttypid JOIN pg_catalog.pg_namespace n ON n.oid = y.typnamespace
      WHERE a.attrelid = r.oid AND a.attnum > 0),
  'key', (SELECT pg_catalog.json_agg(a.attname ORDER BY k.n) FROM (SELECT x.indkey, x.indnkeyatts FROM pg_catalog.pg_index x
        WHERE x.indrelid = r.oid AND (x.indisreplident OR x.indisprimary) AND x.indisvalid AND x.indimmediate ORDER BY x.indisreplident DESC LIMIT 1) x
      CROSS JOIN pg_catalog.unnest(x.indkey::pg_catalog.int2[]) WITH ORDINALITY k (attnum, n)
      JOIN pg_catalog.pg_attribute a ON a.attrelid = r.oid AND a.attnum = k.attnum WHERE k.n <= x.indnkeyatts),
  'referenced', EXISTS (SELECT FROM pg_catalog.pg_constraint c WHERE c.confrelid = r.oid),
  'equal', ` + equalSQL + `, 'checks', ` + checksSQL + `, 'replays', ` + replaysSQL + `,
  'identity', (SELECT pg_catalog.json_agg(a.attname) FROM pg_catalog.pg_attribute a WHERE a.attrelid = r.oid AND a.attidentity = 'a'),
  'generated', (SELECT pg_catalog.json_agg(a.attname) FROM pg_catalog.pg_attribute a WHERE a.attrelid = r.oid AND a.attgenerated <> ''))
FROM (SELECT pg_catalog.to_regclass($1)::pg_catalog.oid AS oid) r`

// codeSQL reports whether a change of a row of r can run more than PostgreSQL's own immutable functions: in an index, a check, a generated
// column, the key of a partitioned table above it, or the check of a domain. When in doubt it can; functions in C are trusted if their
// owner is a superuser.
const codeSQL = `EXISTS (SELECT FROM (
    SELECT x.indexprs::pg_catalog.text AS tree FROM pg_catalog.pg_index x WHERE x.indrelid = r.oid
    UNION ALL SELECT x.indpred::pg_catalog.text FROM pg_catalog.pg_index x WHERE x.indrelid = r.oid
    UNION ALL SELECT c.conbin::pg_catalog.text FROM pg_catalog.pg_constraint c WHERE c.conrelid = r.oid AND c.contype = 'c'
    UNION ALL SELECT d.adbin::pg_catalog.text FROM pg_catalog.pg_attrdef d JOIN pg_catalog.pg_attribute a ON a.attrelid = d.adrelid AND a.attnum = d.adnum
      WHERE d.adrelid = r.oid AND a.attgenerated <> ''
    UNION ALL SELECT p.partexprs::pg_catalog.text FROM pg_catalog.pg_partition_ancestors(r.oid) n JOIN pg_catalog.pg_partitioned_table p ON p.partrelid = n.relid
    UNION ALL SELECT c.conbin::pg_catalog.text FROM pg_catalog.pg_constraint c WHERE c.contypid <> 0 AND EXISTS (
      SELECT FROM pg_catalog.pg_attribute a WHERE a.attrelid = r.oid AND a.attnum > 0 AND a.atttypid >= 16384)) trees
  WHERE tree ~ ':[a-z_]*typ[a-z_]* [0-9]{5}' OR EXISTS (SELECT FROM pg_catalog.regexp_matches(tree, ':(?:op)?funcid (\d+)', 'g') f (n)
      JOIN pg_catalog.pg_proc p ON p.oid = f.n[1]::pg_catalog.oid WHERE p.provolatile <> 'i' OR p.oid >= 16384 AND NOT EXISTS (
        SELECT FROM pg_catalog.pg_language l, pg_catalog.pg_roles o WHERE l.oid = p.prolang AND l.lanname IN ('c', 'internal')
          AND o.oid = p.proowner AND o.rolsuper)))
  OR EXISTS (SELECT FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_type t ON t.oid = a.atttypid LEFT JOIN pg_catalog.pg_type e ON e.oid = t.typelem
      WHERE a.attrelid = r.oid AND a.attnum > 0 AND NOT a.attisdropped AND t.oid >= 16384 AND (COALESCE(e.typtype, t.typtype) IN ('c', 'r', 'm')
        OR t.typtype IN ('c', 'r', 'm') OR COALESCE(e.typtype, t.typtype) = 'd' AND COALESCE(e.typbasetype, t.typbasetype) >= 16384))`

// noParent is in the error of a check that found no parent.
const noParent = "mtm: parents: "

// initForeignKey makes the SQL of fk, whose rows are in child. Who has no parent may have gone, too, in the same transaction: a row that is
// still there must have one.
func initForeignKey(fk *catalog.ForeignKey, child string) {
	one, many, unnest, names, gone, goneMany := "", "", "", "", "", ""
	for i, c := range fk.Columns {
		n := strconv.Itoa(i + 1)
		if i > 0 {
			one, many, unnest, names = one+" AND ", many+" AND ", unnest+", ", names+", "
			gone, goneMany = gone+" AND ", goneMany+" AND "
		}
		one += "p." + c.Parent + " " + c.Equal + " $" + n + "::" + c.Type
		many += "p." + c.Parent + " " + c.Equal + " v.c" + n + "::" + c.Type
		unnest += "$" + n + "::pg_catalog.text[]"
		names += "c" + n
		has := "c." + postgres.QuoteIdent(c.Name) + "::pg_catalog.text = "
		gone += has + "$" + n + "::" + c.Type + "::pg_catalog.text"
		goneMany += has + "v.c" + n + "::" + c.Type + "::pg_catalog.text"
	}
	parent := "SELECT 1 FROM " + fk.Parent + " p WHERE "
	lockOne := func(unless string) string {
		return "WITH l AS MATERIALIZED (" + parent + one + " FOR KEY SHARE) SELECT CASE WHEN pg_catalog.count(*) = 0 AND EXISTS (" + unless + ") " +
			"THEN ('" + noParent + "' || pg_catalog.count(*))::pg_catalog.int4 ELSE 1 END FROM l"
	}
	lockAll := func(unless string) string {
		return "WITH v AS MATERIALIZED (SELECT * FROM unnest(" + unnest + ") WITH ORDINALITY AS v (" + names + ", n)), " +
			"l AS MATERIALIZED (SELECT v.n FROM v JOIN " + fk.Parent + " p ON " + many + " FOR KEY SHARE OF p) " +
			"SELECT n::pg_catalog.text FROM v WHERE n NOT IN (SELECT n FROM l) AND EXISTS (" + unless + ")"
	}
	children := "SELECT 1 FROM " + child + " c WHERE "
	fk.One, fk.Many = lockOne(children+gone), lockAll(children+goneMany)
	fk.Lock, fk.LockMany = lockOne(parent+one), lockAll(parent+many)
}

// reference is a value of a foreign key whose parent is to be found.
type reference struct {
	rel    *applyRel
	fk     *catalog.ForeignKey
	values [][]byte
}

// fkChecks is what a transaction has to check at its end.
type fkChecks struct {
	seen map[string]bool
	todo []reference
	open []reference // whose parent was not there at an earlier look: it may come
}

const (
	fkSingles = 64   // so many are checked one by one, in the write that prepares
	FkMost    = 4096 // so many are held back; then they are checked, and those kept that have no parent yet
)

// relFK is a foreign key as a payload's relation has it: the columns by their place.
type relFK struct {
	fk    *catalog.ForeignKey
	index []int
}

// learnState chooses where the transaction keeps what it learns of tables.
func (t *applyTxn) learnState() {
	if t.state == nil {
		t.state = t.cfg.Catalog.Current()
		if t.job.Payload.Has(mtm.PayloadDDL) {
			t.state = catalog.NewState() // what is not committed is not for others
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
		rel.facts, rel.state = facts, t.state
		rel.leaveOut(facts.Generated)
		rel.compareBy(facts.Equal)
		rel.numberBy(facts.Identity)
		rel.finder = rel.newFinder()
		rel.fks = rel.fks[:0]
		for _, fk := range facts.ForeignKeys {
			if index := rel.columnsOf(fk); index != nil {
				rel.fks = append(rel.fks, relFK{fk, index})
			}
		}
	}
	if rel.facts.Deferrable && !t.deferred {
		t.deferred = true
		t.sendOnce("SET CONSTRAINTS ALL DEFERRED", sentStmt{})
	}
	if err := t.learnRunner(rel); err != nil {
		return err
	}
	return t.suspend(rel)
}

// settleSQL has the deferred checks of keys done that can be. What a key does not allow yet stays for the end.
const settleSQL = `DO $do$ BEGIN
	EXECUTE (SELECT coalesce('SET CONSTRAINTS ' || string_agg(DISTINCT format('%I.%I', n.nspname, c.conname), ', ') || ' IMMEDIATE', 'SELECT')
		FROM pg_catalog.pg_constraint c JOIN pg_catalog.pg_namespace n ON n.oid = c.connamespace WHERE c.condeferrable AND c.contype IN ('p', 'u', 'x'));
EXCEPTION WHEN unique_violation OR exclusion_violation THEN
END $do$`

// settle is for a table that changes next: PostgreSQL neither alters nor truncates one while it owes checks.
func (t *applyTxn) settle() {
	if t.deferred {
		t.deferred = false
		t.sendOnce(settleSQL, sentStmt{})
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

func (t *applyTxn) loadFacts(name string) (*catalog.TableFacts, error) {
	if f := t.state.Get(name); f != nil {
		return f, nil
	}
	expected := t.cfg.Catalog.ExpectsCode() // before the catalog is read
	rows, err := t.rowsAgain(factsSQL, name)
	if err != nil {
		return nil, err
	}
	f := &catalog.TableFacts{}
	if len(rows) == 1 {
		if err := json.Unmarshal([]byte(rows[0]), f); err != nil {
			return nil, fmt.Errorf("foreign keys of %s: %w", name, err)
		}
	}
	for _, fk := range f.ForeignKeys {
		initForeignKey(fk, name)
	}
	f.Code = f.Code || expected
	t.state.Put(name, f)
	return f, nil
}

// columnsOf finds the columns of fk in rel. nil: one is not in the payload (it is generated).
func (rel *applyRel) columnsOf(fk *catalog.ForeignKey) []int {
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
		values = append(values, append([]byte(nil), row[i].Data...))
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
	if len(todo) > fkSingles {
		missing, err := t.missingParents(todo)
		if err == nil && len(missing) > 0 {
			err = &parentError{rel: missing[0].rel, fk: missing[0].fk}
		}
		return err
	}
	for _, r := range todo {
		sql := r.fk.Lock
		if t.job.Payload.Has(mtm.PayloadEarly) {
			sql = r.fk.One
		}
		if err := t.send(t.statement(sql), r.values, sentStmt{rel: r.rel, fk: r.fk}); err != nil {
			return err
		}
	}
	return nil
}

// missingParents locks the parents of refs and returns those that have none.
func (t *applyTxn) missingParents(refs []reference) (missing []reference, err error) {
	for len(refs) > 0 {
		fk := refs[0].fk
		var batch, rest []reference
		for _, r := range refs {
			if r.fk == fk && len(batch) < FkMost {
				batch = append(batch, r)
			} else {
				rest = append(rest, r)
			}
		}
		refs = rest
		params := make([]string, len(fk.Columns))
		for i := range params {
			params[i] = arrayLiteral(batch, i)
		}
		sql := fk.LockMany
		if t.job.Payload.Has(mtm.PayloadEarly) {
			sql = fk.Many
		}
		found, err := t.rows(sql, params...)
		if err != nil {
			return nil, err
		}
		for _, text := range found {
			n, err := strconv.Atoi(text)
			if err != nil || n < 1 || n > len(batch) {
				return nil, fmt.Errorf("check of foreign key %s: row %q", fk.Name, text)
			}
			missing = append(missing, batch[n-1])
		}
	}
	return missing, nil
}

// arrayLiteral is the text form of an array of the i-th values.
func arrayLiteral(refs []reference, i int) string {
	var b strings.Builder
	b.WriteByte('{')
	for n, r := range refs {
		if n > 0 {
			b.WriteByte(',')
		}
		b.WriteByte('"')
		for _, c := range r.values[i] {
			if c == '"' || c == '\\' {
				b.WriteByte('\\')
			}
			b.WriteByte(c)
		}
		b.WriteByte('"')
	}
	b.WriteByte('}')
	return b.String()
}
