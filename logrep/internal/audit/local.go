package audit

import (
	"slices"

	"mtm/logrep/internal/wal"
)

// Some commands fire no event triggers, and write replicated catalogs without changing anything that the nodes share. The rules in this file
// recognize them by their writes and locks. A direct INSERT, UPDATE or DELETE keeps its lock on the catalog, which those commands do not.

// plainlyLocal reports whether the WAL alone shows that the catalog write w concerns only this node.
func plainlyLocal(w *write) bool {
	// The last condition matches TRUNCATE and REINDEX, which update pg_class only to give a relation a new data file.
	return w.row.local || w.row.transient() || w.catalog == pgClass && w.updates() && w.newFile
}

// rewrite is the range of positions in a transaction's catalog log during which the transient table of a CLUSTER exists.
type rewrite struct{ from, to int }

// rewrites finds the table rewrites, as by CLUSTER, among the catalog writes that no replicated statement explains. Each rewrite shows as a row of
// pg_class, for its transient table, that was inserted and deleted again.
func rewrites(loose []*write) (all []rewrite) {
	for _, w := range loose {
		if w.catalog == pgClass && w.op == wal.Deleted && w.row.transient() {
			all = append(all, rewrite{w.row.born, w.position})
		}
	}
	return all
}

// maintenance holds the facts about a whole transaction by which its single writes are recognized as local maintenance, such as ANALYZE.
type maintenance struct {
	facts
	rewrites   []rewrite
	newFiles   bool // the transaction gave a relation a new data file, as TRUNCATE and REINDEX do
	statistics bool // the transaction wrote to pg_statistic, as ANALYZE does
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
		// ALTER DATABASE keeps a lock on pg_database but not on its indexes, and GRANT keeps none. A new owner shows in pg_shdepend.
		return m.writing[pgDatabase] && !m.direct[pgDatabase] && !w.hidden
	case w.catalog.eventless(), w.makesTable():
		return false
	case w.catalog.in(pgClass, pgAttribute, pgIndex, pgDepend) && (m.inRewrite(w.position) || w.row.origin == "" && m.inRewrite(w.row.born)):
		return true
	case w.catalog == pgClass && w.updates() && w.row.origin == "" && m.analyzesNew && (m.statistics || m.counted || m.restoresStatistics):
		// The transaction has created the table and analyzed it. mtm itself may have written pg_class, so a lock on that catalog is no
		// objection.
		return true
	case m.writing[w.catalog]:
		return false
	}
	return m.localByBuiltinCommand(w, old)
}

// localByBuiltinCommand reports whether w concerns only this node, given that a built-in command made the write, and not direct DML on the catalog.
func (m *maintenance) localByBuiltinCommand(w *write, old oldRow) bool {
	switch {
	case w.op == wal.Deleted:
		return m.discards
	case w.inserts():
		// An inserted catalog row is local only if it describes a new temporary table, as made by EXPLAIN ANALYZE of CREATE TEMP TABLE AS.
		w.row.local = m.createsTemporary && w.catalog.in(pgClass, pgType, pgAttribute, pgIndex, pgDepend, pgShdepend)
		return w.row.local
	case w.catalog == pgClass:
		// An update of pg_class is local if it only stores statistics, as ANALYZE and the functions that restore statistics do.
		return w.row.local || old.analyzed || w.row.origin == "" && m.analyzesNew
	case w.catalog == pgIndex: // REINDEX makes an index valid, and CLUSTER flags the index that it used
		return m.newFiles || len(m.rewrites) > 0
	case w.catalog == pgAttribute: // CLUSTER clears attmissingval; dropping a temporary sequence drops the defaults that use it
		return len(m.rewrites) > 0 && m.rewrites[0].to < w.position || m.discards
	}
	return false
}
