package executor

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"mtm/internal/mtm"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/payload"
	"mtm/logrep/pgoutput"
)

var rowLockModes = []mtm.RowLockMode{mtm.ForKeyShare, mtm.ForShare, mtm.ForNoKeyUpdate, mtm.ForUpdate}

// lockRows locks the rows that the transaction had locked on its origin. It finds them by key, as an UPDATE does.
//
// If the transaction is applied before its predecessors on its own node have committed here (mtm.PayloadEarly), one of them may still insert a
// missing row, which would stay unlocked. So the attempt fails, and is repeated after them. Otherwise a missing row is skipped.
func (t *applyTxn) lockRows(l mtm.RowLocks) error {
	if !slices.Contains(rowLockModes, l.Mode) || len(l.Columns) == 0 {
		return fmt.Errorf("%w: row locks on %s", payload.ErrPayload, postgres.QuoteIdent(l.Schema, l.Name))
	}
	rel, err := t.keyRelation(l)
	if err != nil {
		return err
	}
	early := t.job.Payload.Has(mtm.PayloadEarly)
	if slices.ContainsFunc(l.Keys, func(key []string) bool { return len(key) != len(l.Columns) }) {
		return fmt.Errorf("%w: key of a locked row of %s", payload.ErrPayload, rel.name)
	}
	if len(l.Keys) >= setFrom && t.locksSets(rel) {
		return t.lockSet(rel, l, early)
	}
	st := t.statement(lockRowSQL(t.through(rel, toLock), l.Mode, early))
	for _, key := range l.Keys {
		params := make([][]byte, len(key))
		for i, value := range key {
			params[i] = append([]byte{}, value...) // Copy into a non-nil slice, because nil would mean NULL instead of an empty string.
		}
		if err := t.sendRow(st, params, sentStmt{rel: rel}); err != nil {
			return err
		}
	}
	return nil
}

// locksSets reports whether one statement can lock many rows of rel through an index. rel must list only the key columns.
func (t *applyTxn) locksSets(rel *applyRel) bool {
	for i, c := range rel.Columns {
		if rel.facts.Types[c.Name].Array == 0 || !rel.indexed(i) || strings.HasSuffix(rel.equal[c.Name].Type, "[]") {
			return false
		}
	}
	return !t.waived.singly[rel.name]
}

// lockSet locks all rows of l with one statement, which matters for the many foreign key parents of a bulk load. If required is set, the statement
// fails if a row is missing.
func (t *applyTxn) lockSet(rel *applyRel, l mtm.RowLocks, required bool) error {
	arrays := make([][]byte, len(l.Columns), len(l.Columns)+1)
	for _, key := range l.Keys {
		for i, value := range key {
			arrays[i] = appendElement(arrays[i], append([]byte{}, value...))
		}
	}
	t.planAsUsual()
	rel.finder = rowFinder{key: []int{0}}
	st := t.setStmt(rel, toLock, fmt.Sprint("*L", l.Mode, required), func(b *setBuilder) string {
		where := make([]string, len(l.Columns))
		for i := range where {
			where[i] = b.join(i)
		}
		rows, count := b.rows()
		locked := " FROM (SELECT FROM ONLY " + b.target + " t, " + rows + " v WHERE " + strings.Join(where, " AND ") + " FOR " + string(l.Mode) + " OF t) l"
		if !required {
			return "SELECT pg_catalog.count(*)" + locked
		}
		return "SELECT CASE WHEN pg_catalog.count(*) OPERATOR(pg_catalog.<) " + count + " THEN " + failWith(wrongCount) + " END" + locked
	})
	return t.sendRow(st, setParams(arrays, len(l.Keys)), sentStmt{rel: rel, set: keyedSet})
}

// keyRelation describes the table of the row locks l as a relation that lists only the key columns. It loads the table's definition, and chooses the
// role that takes the locks.
func (t *applyTxn) keyRelation(l mtm.RowLocks) (*applyRel, error) {
	m := pgoutput.Relation{Schema: l.Schema, Name: l.Name}
	for _, name := range l.Columns {
		m.Columns = append(m.Columns, pgoutput.Column{Key: true, Name: name})
	}
	rel, _, err := t.relation(pgoutput.Append(nil, m, false, 0)[1:])
	if err != nil {
		return nil, err
	}
	t.learnState()
	if rel.facts, err = t.loadFacts(rel.name); err != nil {
		return nil, err
	}
	t.mayRun(rel.facts.Code)
	rel.compareBy(rel.facts)
	return rel, t.learnActor(rel)
}

// lockRowSQL returns a statement that locks the row of rel whose key is in the parameters. If required is set, the statement fails if
// there is no such row.
func lockRowSQL(rel *applyRel, mode mtm.RowLockMode, required bool) string {
	how := byte(whereEqual)
	if rel.quirk&quirkTextKey != 0 {
		how = whereText
	}
	row := rowChange{rel: rel, where: bytes.Repeat([]byte{how}, len(rel.Columns))}
	terms, _ := row.conditions(0)
	sql := "SELECT FROM ONLY " + rel.name + " WHERE " + terms + " FOR " + string(mode)
	if !required {
		return sql
	}
	return "SELECT CASE WHEN pg_catalog.count(*)" + equalOp + "0 THEN " + failWith(wrongCount) + " END FROM (" + sql + ") l"
}
