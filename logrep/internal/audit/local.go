package audit

import (
	"slices"

	"mtm/logrep/internal/wal"
)

// Some commands have no event triggers, and write common catalogs without changing what is common. The rules here know them by what
// PostgreSQL did. A direct INSERT, UPDATE or DELETE keeps its lock on the catalog, which those commands do not.

// plainlyLocal reports whether the log alone shows that w is harmless.
func plainlyLocal(w *write) bool {
	return w.row.local || w.row.transient() || w.catalog == pgClass && w.updates() && w.newFile // TRUNCATE, REINDEX
}

// rewrite is the part of a CLUSTER in which its second table exists.
type rewrite struct{ from, to int }

// rewrites finds them among the loose writes.
func rewrites(loose []*write) (all []rewrite) {
	for _, w := range loose {
		if w.catalog == pgClass && w.op == wal.Deleted && w.row.transient() {
			all = append(all, rewrite{w.row.born, w.position})
		}
	}
	return all
}

// maintenance is what is known of a transaction beyond a single write.
type maintenance struct {
	facts
	rewrites   []rewrite
	newFiles   bool // a relation got a new file
	statistics bool // pg_statistic was written
}

func (m *maintenance) inRewrite(position int) bool {
	return slices.ContainsFunc(m.rewrites, func(r rewrite) bool { return r.from <= position && position <= r.to })
}

// local reports whether w is harmless.
func (m *maintenance) local(w *write) bool {
	old := m.old[place{string(w.catalog), w.row.origin}]
	switch {
	case old.local: // of a temporary object, a local database, or a database's settings
		return true
	case old.common:
		return false
	case w.catalog == pgDatabase: // ALTER DATABASE keeps a lock on the table alone, GRANT none; a new owner shows in pg_shdepend
		return m.writing[pgDatabase] && !m.direct[pgDatabase] && !w.hidden
	case w.catalog.eventless(), w.makesTable():
		return false
	case w.catalog.in(pgClass, pgAttribute, pgIndex, pgDepend) && (m.inRewrite(w.position) || w.row.origin == "" && m.inRewrite(w.row.born)):
		return true
	case w.catalog == pgClass && w.updates() && w.row.origin == "" && m.analyzesNew && (m.statistics || m.counted || m.restoresStatistics):
		return true // ANALYZE in one transaction with its table, for which mtm may have written pg_class
	case m.writing[w.catalog]:
		return false
	}
	return m.byPostgres(w, old)
}

// byPostgres is local for a write that one of PostgreSQL's own commands has made.
func (m *maintenance) byPostgres(w *write, old oldRow) bool {
	switch {
	case w.op == wal.Deleted:
		return m.discards
	case w.inserts(): // EXPLAIN ANALYZE of CREATE TEMP TABLE AS
		w.row.local = m.createsTemporary && w.catalog.in(pgClass, pgType, pgAttribute, pgIndex, pgDepend, pgShdepend)
		return w.row.local
	case w.catalog == pgClass: // ANALYZE, and the functions that restore statistics
		return w.row.local || old.analyzed || w.row.origin == "" && m.analyzesNew
	case w.catalog == pgIndex: // REINDEX makes an index valid, and CLUSTER notes its index
		return m.newFiles || len(m.rewrites) > 0
	case w.catalog == pgAttribute: // CLUSTER forgets the values of added columns; a default goes with its temporary sequence
		return len(m.rewrites) > 0 && m.rewrites[0].to < w.position || m.discards
	}
	return false
}
