package executor

import (
	"fmt"
	"strconv"

	"mtm/internal/contract/standin"
	"mtm/internal/mtm"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/payload"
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

// lockAdvisory takes an advisory lock, unless the gateway keeps local sessions from it in the transaction's place (package standin).
func (t *applyTxn) lockAdvisory(l mtm.AdvisoryLock) error {
	keys, call := []string{strconv.FormatInt(int64(l.ClassID)<<32|int64(l.ObjID), 10)}, "($1::pg_catalog.int8)"
	if l.ObjSubID != 1 {
		keys, call = []string{strconv.Itoa(int(int32(l.ClassID))), strconv.Itoa(int(int32(l.ObjID)))}, "($1::pg_catalog.int4, $2::pg_catalog.int4)"
	}
	modes := []mtm.LockMode{mtm.LockExclusive}
	if l.Mode == mtm.LockShare {
		call, modes = "_shared"+call, append(modes, mtm.LockShare)
	}
	sql := "SELECT CASE WHEN pg_catalog.pg_try_advisory_xact_lock" + call + " THEN true"
	for _, mode := range modes {
		gate, sign := standin.Keys(mtm.AdvisoryLock{AdvisoryKey: l.AdvisoryKey, Mode: mode})
		keys = append(keys, strconv.FormatInt(gate, 10), strconv.FormatInt(sign, 10))
		sql += fmt.Sprintf(" WHEN NOT pg_catalog.pg_try_advisory_xact_lock_shared("+
			"CASE WHEN pg_catalog.pg_advisory_xact_lock_shared($%d::pg_catalog.int8) IS NOT NULL THEN $%d::pg_catalog.int8 END) THEN true", len(keys)-1, len(keys))
	}
	return t.send(t.statement(sql+" ELSE pg_catalog.pg_advisory_xact_lock"+call+" IS NOT NULL END"), postgres.Texts(keys), sentStmt{})
}

// lockTable takes a table lock that the transaction held on its origin. It skips a name that is not a table here: the transaction may have dropped
// or renamed the table, and then holds its lock already.
func (t *applyTxn) lockTable(l mtm.TableLock) error {
	name := postgres.QuoteIdent(l.Schema, l.Name)
	found, err := t.rowsAgain("SELECT relkind FROM pg_catalog.pg_class WHERE oid = pg_catalog.to_regclass($1) AND relkind IN ('r', 'p')", name)
	if len(found) > 0 {
		t.sendOnce("LOCK TABLE ONLY "+name+" IN "+l.Mode.SQL()+" MODE", sentStmt{locks: new(l.Schema + "." + l.Name)})
	}
	return err
}
