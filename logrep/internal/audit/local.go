package audit

import (
	"slices"

	"mtm/logrep/internal/wal"
)

// mtm aborts a transaction whose catalog writes the other nodes would not repeat. The rules in this file exempt commands such as ANALYZE, TRUNCATE
// and CLUSTER, which write catalogs without changing any definition. They fire no event triggers, so locks tell them from direct DML on a catalog:
// only the latter keeps its lock on the catalog.

// plainlyLocal reports whether the WAL alone shows that the catalog write w may commit without being replicated, as one for a temporary table may.
func plainlyLocal(w *write) bool {
	// No replication is needed for a row that is local to this node or was inserted and deleted again, nor for an update of pg_class that only
	// assigns a new data file, as in TRUNCATE and REINDEX.
	return w.row.local || w.row.transient() || w.catalog == pgClass && w.updates() && w.newFile
}

// rewrite is the range of indexes, in the list of a transaction's catalog writes, between the creation and the drop of CLUSTER's transient table.
// Writes to pg_class and related catalogs in that range belong to the CLUSTER, and need no replication.
type rewrite struct{ from, to int }

// rewrites finds the table rewrites, as by CLUSTER, among the catalog writes outside replicated DDL, so that their writes do not abort the
// transaction. Each rewrite shows as a row of pg_class, for its transient table, that was inserted and deleted again.
func rewrites(loose []*write) (all []rewrite) {
	for _, w := range loose {
		if w.catalog == pgClass && w.op == wal.Deleted && w.row.transient() {
			all = append(all, rewrite{w.row.born, w.position})
		}
	}
	return all
}

// maintenance holds the facts about a transaction by which a write to a system catalog is attributed to a command such as ANALYZE or CLUSTER. Such a
// write changes no definition, so it may commit without being replicated.
type maintenance struct {
	facts
	rewrites   []rewrite
	newFiles   bool // the transaction gave a relation a new data file, as REINDEX does, so its updates of pg_index need no replication
	statistics bool // the transaction wrote to pg_statistic, which is evidence that ANALYZE, and not a direct UPDATE, changed pg_class
}

func (m *maintenance) inRewrite(position int) bool {
	return slices.ContainsFunc(m.rewrites, func(r rewrite) bool { return r.from <= position && position <= r.to })
}

// local reports whether the catalog write w concerns only this node, and so need not be replicated.
func (m *maintenance) local(w *write) bool {
	old := m.old[place{string(w.catalog), w.row.origin}]
	switch {
	case old.local: // the row is of a temporary object, or of an unreplicated database or its settings
		return true
	case old.common:
		return false
	case w.catalog == pgDatabase:
		// A write to an unreplicated database's row may commit only if ALTER DATABASE made it. That keeps a lock on pg_database, whereas a direct
		// UPDATE also locks its indexes, and GRANT keeps no lock. A change of the owner is refused for its write to pg_shdepend.
		return m.writing[pgDatabase] && !m.direct[pgDatabase] && !w.hidden
	case w.catalog.eventless(), w.makesTable():
		return false
	case w.catalog.in(pgClass, pgAttribute, pgIndex, pgDepend) && (m.inRewrite(w.position) || w.row.origin == "" && m.inRewrite(w.row.born)):
		return true
	case w.catalog == pgClass && w.updates() && w.row.origin == "" && m.analyzesNew && (m.statistics || m.counted || m.restoresStatistics):
		// The transaction has created the table and analyzed it, so this update only stores statistics, and may commit unreplicated. Ignore any lock
		// on pg_class, the usual sign of a direct UPDATE, since mtm's own handling of the DDL may have taken it.
		return true
	case m.writing[w.catalog]:
		return false
	}
	return m.localByBuiltinCommand(w, old)
}

// localByBuiltinCommand reports whether the catalog write w needs no replication, because it concerns only temporary objects, statistics or physical
// storage. The caller has established that a built-in command made the write, and not direct DML on the catalog.
func (m *maintenance) localByBuiltinCommand(w *write, old oldRow) bool {
	switch {
	case w.op == wal.Deleted:
		return m.discards
	case w.inserts():
		// A catalog row that was inserted outside any DDL that mtm saw aborts the transaction, unless it describes a new temporary table. EXPLAIN
		// ANALYZE of CREATE TEMP TABLE AS makes such rows, because it fires no event trigger.
		w.row.local = m.createsTemporary && w.catalog.in(pgClass, pgType, pgAttribute, pgIndex, pgDepend, pgShdepend)
		return w.row.local
	case w.catalog == pgClass:
		// An unreplicated update of pg_class aborts the transaction, unless the relation is temporary, or the transaction holds the lock of ANALYZE
		// on it, which suggests that only statistics were stored.
		return w.row.local || old.analyzed || w.row.origin == "" && m.analyzesNew
	case w.catalog == pgIndex:
		// An unreplicated update of pg_index aborts the transaction, unless it is taken for local maintenance: REINDEX making the index valid, or
		// CLUSTER flagging the index that it used.
		return m.newFiles || len(m.rewrites) > 0
	case w.catalog == pgAttribute:
		// An unreplicated update of pg_attribute may commit if it follows a table rewrite, which clears attmissingval without changing any value. It
		// may also if temporary objects were discarded, since dropping a temporary sequence drops the column defaults that use it.
		return len(m.rewrites) > 0 && m.rewrites[0].to < w.position || m.discards
	}
	return false
}
