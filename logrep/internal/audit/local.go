package audit

import (
	"slices"

	"mtm/logrep/internal/wal"
)

// A catalog write outside every replicated statement aborts its transaction, unless plainlyLocal or one of the exemptions accounts for it. Most of
// those are for commands such as ANALYZE, TRUNCATE and CLUSTER, which write catalogs without changing any definition. They fire no event
// triggers, so locks tell them from direct DML on a catalog: only the latter keeps its lock on the catalog.

// plainlyLocal reports whether the WAL alone shows that the catalog write w may commit without being replicated, as one for a temporary table may.
func plainlyLocal(w *write) bool {
	// No replication is needed for a row that is local to this node or was inserted and deleted again, nor for an update of pg_class that only
	// assigns a new data file, as in TRUNCATE and REINDEX.
	return w.row.local || w.row.transient() || w.assignsFile()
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
	statistics bool // the transaction wrote to pg_statistic, which is evidence that ANALYZE, and not a direct UPDATE, changed pg_class
}

func (m *maintenance) inRewrite(position int) bool {
	return slices.ContainsFunc(m.rewrites, func(r rewrite) bool { return r.from <= position && position <= r.to })
}

// exemptions is the complete list of the catalog writes that may commit outside a replicated statement. Each entry's comment gives its reason.
var exemptions = []func(*maintenance, *write) bool{
	(*maintenance).ofLocalObject,
	(*maintenance).makesTemporary,
	(*maintenance).discardsTemporary,
	(*maintenance).altersTablespace,
	(*maintenance).storesStatistics,
	(*maintenance).rewritesTable,
	(*maintenance).rebuildsIndex,
	(*maintenance).marksClustered,
}

// local reports whether the catalog write w leaves the nodes equal, although no replicated statement has made it.
func (m *maintenance) local(w *write) bool {
	return slices.ContainsFunc(exemptions, func(holds func(*maintenance, *write) bool) bool { return holds(m, w) })
}

// byCommand reports whether a built-in command on the database's own objects has made w, and not direct DML on the catalog.
func (m *maintenance) byCommand(w *write) bool {
	return !m.writing[w.catalog] && !w.catalog.eventless() && !w.makesTable()
}

func (m *maintenance) oldRow(w *write) oldRow { return m.old[place{string(w.catalog), w.row.origin}] }

// ofLocalObject: the other nodes do not have the row's object. It is temporary, a subscription, or a database that is not replicated.
func (m *maintenance) ofLocalObject(w *write) bool {
	return m.oldRow(w).local || w.row.local && w.updates() && m.byCommand(w)
}

// makesTemporary: EXPLAIN ANALYZE of CREATE TEMP TABLE AS creates a temporary table, and fires no event trigger. The row is local from then on.
func (m *maintenance) makesTemporary(w *write) bool {
	if w.inserts() && m.byCommand(w) && m.createsTemporary && w.catalog.in(pgClass, pgType, pgAttribute, pgIndex, pgDepend, pgShdepend) {
		w.row.local = true
		return true
	}
	return false
}

// discardsTemporary: DISCARD TEMP drops temporary objects, and with a sequence the column defaults that use it, which the other nodes never got.
func (m *maintenance) discardsTemporary(w *write) bool {
	return m.discards && m.byCommand(w) && (w.op == wal.Deleted || w.catalog == pgAttribute && w.updates())
}

// altersTablespace: a tablespace's name and options are each node's own, but its privileges are not. ALTER TABLESPACE keeps a lock on the catalog,
// whereas GRANT keeps none, and a direct UPDATE also locks the indexes.
func (m *maintenance) altersTablespace(w *write) bool {
	return w.catalog == pgTablespace && w.updates() && m.writing[pgTablespace] && !m.direct[pgTablespace]
}

// storesStatistics: planner statistics in pg_class are each node's own. The transaction must hold the lock of ANALYZE on the table. If it has created
// the table, mtm's handling of that DDL may have locked pg_class as a direct UPDATE does, so other signs of ANALYZE count too.
func (m *maintenance) storesStatistics(w *write) bool {
	if w.catalog != pgClass || !w.updates() {
		return false
	}
	if w.row.origin == "" {
		return m.analyzesNew && (m.byCommand(w) || m.statistics || m.counted || m.restoresStatistics)
	}
	return m.oldRow(w).analyzed && m.byCommand(w)
}

// rewritesTable: CLUSTER moves a table's rows to new files by way of a transient table. Afterwards it clears attmissingval, which changes no value.
func (m *maintenance) rewritesTable(w *write) bool {
	if w.catalog.in(pgClass, pgAttribute, pgIndex, pgDepend) && (m.inRewrite(w.position) || w.row.origin == "" && m.inRewrite(w.row.born)) {
		return true
	}
	return w.catalog == pgAttribute && w.updates() && m.byCommand(w) && len(m.rewrites) > 0 && m.rewrites[0].to < w.position
}

// rebuildsIndex: REINDEX and TRUNCATE give an index a new file, and then record that all transactions of this node can use it.
func (m *maintenance) rebuildsIndex(w *write) bool {
	return w.catalog == pgIndex && w.updates() && w.followsNewFile && m.byCommand(w)
}

// marksClustered: CLUSTER … USING marks its index. The other nodes get the table's final mark (mtm.tell_clustered), or the index is gone by then.
func (m *maintenance) marksClustered(w *write) bool {
	return w.catalog == pgIndex && w.updates() && (w.row.markSent || w.row.deleted) && len(m.rewrites) > 0 && m.byCommand(w)
}
