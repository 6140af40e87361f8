package executor

import (
	"fmt"

	"mtm/internal/mtm"
	"mtm/logrep/internal/postgres"
)

// Each node has its own rows in an unlogged table. SET LOGGED gives all nodes the origin's, so this node refuses it while it has any
// (sql/schema/unlogged.sql). It does so in recovery too: the node then stays out of the cluster until an operator has saved the rows.

// refuseLostRows returns an error if the DDL statement that had this ending would replace rows that only this node has.
func (t *applyTxn) refuseLostRows(e *ddlEnding) error {
	if e.report == nil {
		return nil
	}
	tables := e.report.Gathered
	if tables == nil {
		var err error
		if tables, err = t.guessGathered(e); err != nil {
			return err
		}
	}
	for _, table := range tables {
		if err := t.refuseIfFilled(postgres.QuoteIdent(table.Schema, table.Name)); err != nil {
			return err
		}
	}
	return nil
}

func (t *applyTxn) refuseIfFilled(table string) error {
	t.mayRun(anyCode)
	t.runners.called = true
	t.sendOnce("LOCK TABLE ONLY "+table+" IN SHARE ROW EXCLUSIVE MODE", sentStmt{})
	found, err := t.rows(`SELECT mtm.read_as($1::pg_catalog.text::pg_catalog.regclass, 'SELECT ''''::pg_catalog.text FROM t LIMIT 1')`, table)
	if err != nil || len(found) == 0 {
		return err
	}
	return &mtm.Error{
		Code:   mtm.CodeNotSupported,
		Msg:    fmt.Sprintf("SET LOGGED would discard the rows that unlogged table %s has on node %d", table, t.cfg.Node),
		Detail: "Each node has its own rows in the table, and only those of the statement's node would remain.",
		Hint: "Copy the rows that you need to one node, TRUNCATE the table on each other node, and run the statement on the first. " +
			"To keep each node's own rows, call mtm.make_table_local instead.",
	}
}
