package gateway

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"mtm/sql/statement"
)

// maxLockedRows bounds the rows that are remembered for one transaction. A table with rows beyond that is locked whole on the other nodes.
const maxLockedRows = 100_000

// These put the keys of the locked rows into the transaction's footprint (sql/schema/rowlocks.sql). The first may run users' code, which
// could read a token from its error context.
const (
	rowLockParams = "$1::pg_catalog.oid[], $2::pg_catalog.tid[], $3::pg_catalog.int4[], $4::pg_catalog.oid[], $5::pg_catalog.bool, " +
		"$6::pg_catalog.oid[], $7::pg_catalog.text[]"
	readRowLocks = "SELECT pg_catalog.set_config('mtm.row_footprints', CASE WHEN mtm.changes_suffice(" + rowLockParams + ") THEN 'none' " +
		"ELSE (SELECT pg_catalog.concat(pg_catalog.jsonb_agg(f)) FROM mtm.row_footprints(false, " + rowLockParams + ") f) END, true) IS NULL"
	sendRowLocks = "SELECT mtm.send_row_locks($token::pg_catalog.text, " + rowLockParams + ") " +
		"WHERE pg_catalog.current_setting('mtm.row_footprints') OPERATOR(pg_catalog.<>) 'none'"
)

// rowVersion is a version of a row on this node. It cannot move while the transaction has a lock on its table.
type rowVersion struct{ table, ctid string }

// lockedRows is what a transaction has locked with SELECT … FOR UPDATE and its relatives. ROLLBACK TO removes nothing from it.
type lockedRows struct {
	rows   map[rowVersion]statement.RowStrength
	whole  map[string]bool // OIDs of the tables with rows beyond maxLockedRows
	unseen bool            // a statement locked rows that no row column reported
	names  []string        // of the tables in which it may have, as statement.Code.Locked
}

// note adds the rows in a value of the row column.
func (l *lockedRows) note(value string) {
	for entry := range strings.SplitSeq(value, ";") {
		fields := strings.Fields(entry)
		if len(fields) != 3 {
			continue
		}
		if l.rows == nil {
			l.rows, l.whole = map[rowVersion]statement.RowStrength{}, map[string]bool{}
		}
		row := rowVersion{fields[1], fields[2]}
		if before, known := l.rows[row]; known || len(l.rows) < maxLockedRows {
			l.rows[row] = max(before, statement.RowStrength(fields[0][0]-'0'))
		} else if len(l.whole) < maxLockedRows {
			l.whole[row.table] = true
		}
	}
}

// arrays gives the first four parameters of sendRowLocks.
func (l *lockedRows) arrays() []string {
	var tables, ctids, strengths []string
	for row, strength := range l.rows {
		if !l.whole[row.table] {
			tables, ctids, strengths = append(tables, row.table), append(ctids, `"`+row.ctid+`"`), append(strengths, strconv.Itoa(int(strength)))
		}
	}
	return []string{oidArray(tables), oidArray(ctids), oidArray(strengths), oidArray(slices.Collect(maps.Keys(l.whole)))}
}

// noteRowLocks notes whether c, which is about to run, locks rows that its row column does not report.
func (s *session) noteRowLocks(c clientStatement) {
	sel, names := c.stmt.Select, c.stmt.Body.Locked
	if sel == nil && names == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	text := s.unit.hide
	if c.def != nil {
		text = c.def.hide
	}
	locked := &s.tx.block.rows
	if sel != nil && (sel.Partial || len(sel.Tables) > 0) && !text.reportsAll(sel) {
		locked.unseen, names = true, []string{statement.AnyTable}
	}
	if names != nil {
		locked.names = statement.MergeLocked(locked.names, names)
	}
}

// injectRowLocks has the transaction's row locks travel with it. It injects nothing if there can be none.
func (s *session) injectRowLocks() {
	if !s.srv.clusterLocks() {
		return
	}
	known := s.srv.routines.Load()
	s.mu.Lock()
	locked := &s.tx.block.rows
	unseen := locked.unseen || s.tx.block.effects&statement.LocksRows != 0
	var params []string
	if unseen || len(locked.rows) > 0 || len(known.lockWhenWritten) > 0 {
		var names []string
		if unseen || len(known.lockWhenWritten) > 0 {
			names = slices.Concat(locked.names, known.lockedNames, s.stmts.code.Locked)
		}
		params = append(locked.arrays(), strconv.FormatBool(unseen), oidArray(known.lockWhenWritten), arrayOf(names))
	}
	s.mu.Unlock()
	if params != nil {
		s.inject(injReadRowLocks, roleOurs, params...)
		s.inject(injRowLocks, roleOurs, params...)
	}
}
