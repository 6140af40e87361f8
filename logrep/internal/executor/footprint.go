package executor

import (
	"strconv"

	"mtm"
	"mtm/logrep/internal/payload"
	"mtm/logrep/internal/postgres"
)

// footprint takes the advisory, row and table locks that the transaction held on its origin without changing anything. The locks last until the
// transaction is finished, so two transactions whose locks conflict cannot both be prepared here. Recovery never calls footprint, because its
// transactions are already committed.
func (t *applyTxn) footprint(content []byte) error {
	f, err := payload.ParseFootprint(content)
	if err != nil {
		return err
	}
	if f.Access != nil && t.cfg.Certify != nil {
		if refusal := t.cfg.Certify(t.job.GID, f.Access.In(t.cfg.Database)); refusal != nil {
			return refusal
		}
	}
	for _, l := range f.Advisory {
		if err := t.lockAdvisory(l); err != nil {
			return err
		}
	}
	for _, l := range f.Rows {
		if err := t.lockRows(l); err != nil {
			return err
		}
	}
	for _, l := range f.Tables {
		if err := t.lockTable(l); err != nil {
			return err
		}
	}
	return nil
}

func (t *applyTxn) lockAdvisory(l mtm.AdvisoryLock) error {
	call := "SELECT pg_catalog.pg_advisory_xact_lock"
	if l.Mode == mtm.LockShare {
		call += "_shared"
	}
	if l.ObjSubID == 1 {
		key := strconv.FormatInt(int64(l.ClassID)<<32|int64(l.ObjID), 10)
		return t.send(t.statement(call+"($1::pg_catalog.int8)"), postgres.Texts([]string{key}), sentStmt{})
	}
	keys := []string{strconv.Itoa(int(int32(l.ClassID))), strconv.Itoa(int(int32(l.ObjID)))}
	return t.send(t.statement(call+"($1::pg_catalog.int4, $2::pg_catalog.int4)"), postgres.Texts(keys), sentStmt{})
}

// lockTable takes a table lock that the transaction held on its origin. It skips a name that is not a table here: the transaction may have dropped
// or renamed the table, and then holds its lock already.
func (t *applyTxn) lockTable(l mtm.TableLock) error {
	name := postgres.QuoteIdent(l.Schema, l.Name)
	found, err := t.rowsAgain("SELECT relkind FROM pg_catalog.pg_class WHERE oid = pg_catalog.to_regclass($1) AND relkind IN ('r', 'p')", name)
	if len(found) > 0 {
		t.sendOnce("LOCK TABLE ONLY "+name+" IN "+l.Mode.SQL()+" MODE", sentStmt{})
	}
	return err
}
