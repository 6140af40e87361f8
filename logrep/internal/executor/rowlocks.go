package executor

import (
	"bytes"
	"fmt"
	"slices"

	"mtm"
	"mtm/logrep/internal/payload"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/pgoutput"
)

var rowLockModes = []mtm.RowLockMode{mtm.ForKeyShare, mtm.ForShare, mtm.ForNoKeyUpdate, mtm.ForUpdate}

// lockRows locks the rows that the transaction had locked at its origin. They are found as the rows of an UPDATE are.
//
// If the payload comes early, a transaction that inserted one of them may not be finished here, so each must be found.
// Later, a missing row needs no lock: no transaction can have locked it here.
func (t *applyTxn) lockRows(l mtm.RowLocks) error {
	if !slices.Contains(rowLockModes, l.Mode) || len(l.Columns) == 0 {
		return fmt.Errorf("%w: row locks on %s", payload.ErrPayload, postgres.QuoteIdent(l.Schema, l.Name))
	}
	rel, err := t.keyRelation(l)
	if err != nil {
		return err
	}
	early := t.job.Payload.Has(mtm.PayloadEarly)
	st := t.statement(lockRowSQL(t.through(rel, toLock), l.Mode, early))
	for _, key := range l.Keys {
		if len(key) != len(l.Columns) {
			return fmt.Errorf("%w: key of a locked row of %s", payload.ErrPayload, rel.name)
		}
		params := make([][]byte, len(key))
		for i, value := range key {
			params[i] = append([]byte{}, value...) // not nil, which is NULL
		}
		if err := t.sendRow(st, params, sentStmt{rel: rel}); err != nil {
			return err
		}
	}
	return nil
}

// keyRelation is the table of l, as a relation that has only the columns of its key.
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
	rel.compareBy(rel.facts.Equal)
	return rel, t.learnActor(rel)
}

// lockRowSQL locks the row of rel whose key is in the parameters. With required, it fails if there is none.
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
