package executor

// This file serves only origins that run release 0.7.0, whose reports do not list the tables that SET LOGGED gathers.

import (
	"mtm/logrep/internal/ddltext"
	"mtm/logrep/internal/postgres"
)

// ownRowsSQL returns a row if the table $1 is unlogged, and is to be replicated once it is logged.
const ownRowsSQL = `SELECT oid FROM pg_catalog.pg_class WHERE oid = pg_catalog.to_regclass($1) AND relpersistence = 'u'
	AND oid NOT IN (SELECT relid FROM mtm.local_tables)`

// guessGathered stands in for ddltext.Report.Gathered. It returns nothing for a committed transaction, which must stand.
func (t *applyTxn) guessGathered(e *ddlEnding) (tables []ddltext.TableName, err error) {
	if t.fk == nil {
		return nil, nil
	}
	for _, table := range e.filled {
		unlogged, err := t.rows(ownRowsSQL, postgres.QuoteIdent(table.Schema, table.Name))
		if err != nil {
			return nil, err
		}
		if len(unlogged) > 0 {
			tables = append(tables, table)
		}
	}
	return tables, nil
}
