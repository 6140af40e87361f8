package audit

import (
	"slices"

	"mtm/internal/pg/globals"
	"mtm/logrep/internal/wal"
)

// catalog is the name of a catalog that must be equal on all nodes.
type catalog string

const (
	pgAttribute    catalog = "pg_attribute"
	pgClass        catalog = "pg_class"
	pgDatabase     catalog = "pg_database"
	pgDepend       catalog = "pg_depend"
	pgEventTrigger catalog = "pg_event_trigger"
	pgIndex        catalog = "pg_index"
	pgLargeobject  catalog = "pg_largeobject"
	pgNamespace    catalog = "pg_namespace"
	pgRoleSetting  catalog = "pg_db_role_setting"
	pgShdepend     catalog = "pg_shdepend"
	pgTablespace   catalog = "pg_tablespace"
	pgType         catalog = "pg_type"

	pgDescription         catalog = "pg_description"
	pgLargeobjectMetadata catalog = "pg_largeobject_metadata"
	pgSeclabel            catalog = "pg_seclabel"
)

func (c catalog) in(list ...catalog) bool { return slices.Contains(list, c) }

// ofRoles reports whether c is one of the catalogs that mtm.tell_roles compares in order to replicate changes of roles.
func (c catalog) ofRoles() bool { return slices.Contains(globals.Catalogs, string(c)) }

func (c catalog) ofLargeObjects() bool { return c.in(pgLargeobject, pgLargeobjectMetadata) }

// eventless reports whether c is written by statements that fire no event triggers, such as CREATE ROLE. No temporary object has a row in such a
// catalog, so DDL on temporary objects never excuses an unreplicated write to it.
func (c catalog) eventless() bool {
	return c.ofRoles() || c.ofLargeObjects() || c == pgEventTrigger
}

// describesAnyObject reports whether the rows of c can describe objects of any kind, as dependencies and comments do.
func (c catalog) describesAnyObject() bool {
	return c.in(pgDepend, pgShdepend, pgDescription, pgSeclabel)
}

// place identifies a version of a catalog row by its catalog and TID.
type place struct{ catalog, tid string }

// row is a row of a catalog, through all its versions in the transaction.
type row struct {
	origin  string // the TID of the row's committed version; "" if the transaction inserted the row
	born    int    // the position of the insert in the transaction's log, if the transaction inserted the row
	now     string // the TID of the row's latest version; "" if the row is deleted
	deleted bool
	// shared is true if a DDL statement or mtm's own code has written the catalog row. The row may then exist on the other nodes too, so deleting it
	// again without replication is not harmless.
	shared bool
	local  bool // the catalog row need not exist on the other nodes, for example because it describes a temporary table
	// markSent is true for a row of pg_index if the other nodes are told by which index its table is clustered.
	markSent bool
}

// transient reports whether the transaction inserted the catalog row r and deleted it again, both outside any DDL statement that mtm's event triggers
// or gateway saw. The other nodes then never get the row, so there is nothing to replicate.
func (r *row) transient() bool { return r.origin == "" && r.deleted && !r.shared }

// write is an insert, update or delete of a catalog row.
type write struct {
	position int // the write's index in the transaction's catalog log
	catalog  catalog
	op       wal.CatalogOp
	row      *row
	file     wal.File
	newFile  bool // a new data file came with the write, as in TRUNCATE, whose update of pg_class needs no replication
	// followsNewFile is true if the catalog write before this one gave a relation a new data file.
	followsNewFile bool
	// hidden is true if the catalog write was made by a function that a DDL statement called. Replaying the statement on the other nodes might not
	// repeat the write, so it aborts the transaction unless it is replicated in another way.
	hidden bool

	// replacesOrigin is true if the write updates or deletes the row's committed version. compared is set if mtm.tell_roles has covered it.
	replacesOrigin bool
	compared       *comparison

	// pages is set for pg_largeobject, whose consecutive row changes are merged into one entry. It has their block ranges, to find the rows to send
	// to the other nodes, and their counts, to check that none is missed.
	pages          *wal.Pages
	belongsToLarge bool // the row is a large object's comment or dependency, and so is replicated together with that object
	// sent is true if a command such as ALTER LARGE OBJECT made the catalog write. The other nodes receive the changed row, and do not replay the
	// command.
	sent bool
}

func (w *write) inserts() bool { return w.op == wal.Inserted }
func (w *write) updates() bool { return w.op == wal.Updated }

// assignsFile reports whether w is the update of pg_class that gives a relation a new data file.
func (w *write) assignsFile() bool { return w.catalog == pgClass && w.updates() && w.newFile }

// makesTable reports whether the catalog write w creates a table that is not temporary, and so must be replicated. PostgreSQL logs the creation of
// such a table's data file, and then inserts its row type into pg_type.
func (w *write) makesTable() bool { return w.newFile && w.catalog == pgType }

// changesOwner reports whether the catalog write w may be part of a REASSIGN OWNED, which fires no event trigger and so could go unreplicated.
func (w *write) changesOwner() bool { return w.catalog.in(pgShdepend, pgNamespace) && w.updates() }

// storesResult reports whether w is a write that CREATE TABLE AS, or the creation or refresh of a materialized view, makes by itself.
func (w *write) storesResult() bool {
	return w.catalog.in(pgClass, pgType, pgAttribute, pgDepend) || w.catalog.in(pgIndex, pgShdepend, pgNamespace, "pg_rewrite") && !w.updates() ||
		w.catalog == pgIndex && w.followsNewFile
}

// follow goes through a transaction's catalog writes in WAL order, to find those outside replicated DDL, whose start and end mtm marks in the WAL.
// writes counts the writes to catalogs that must be equal on all nodes; if it is 0, there is nothing to check.
func follow(log []wal.CatalogEntry, files map[wal.File]relation) (k *walk, writes int) {
	k = &walk{rows: map[place]*row{}}
	var last *write
	// created is true if the WAL has shown the creation of a data file since the last catalog write. If the next write updates pg_class, it is taken
	// to only assign that file, as in TRUNCATE, and needs no replication.
	created := false
	for i, e := range log {
		switch rel := files[e.File]; {
		case e.Op == wal.Marked && rel.marks:
			k.mark(e.Mark)
		case e.Op == wal.CreatedInit && last != nil && last.position == i-1 && last.updates() && !last.newFile:
			last.newFile = true // the update only assigns a new file, and needs no replication; an unlogged index or sequence logs the file afterwards
		case e.Op == wal.Created, e.Op == wal.CreatedInit:
			created = true
		case rel.name == "pg_statistic":
			k.statistics = true
		case (e.Op == wal.Paged) != (rel.name == pgLargeobject):
			k.rewritten = true
		case e.Op != wal.Marked && rel.common:
			before := last
			last = k.write(i, rel.name, e)
			last.belongsToLarge = last.continuesLargeChange(before)
			last.newFile, created = created, false
			last.followsNewFile = before != nil && before.assignsFile()
			writes++
		}
	}
	return k, writes
}

func (k *walk) write(position int, name catalog, e wal.CatalogEntry) *write {
	r, replacesOrigin := &row{born: position}, false
	if e.Op == wal.Updated || e.Op == wal.Deleted {
		old := place{string(name), e.Old.String()}
		if r = k.rows[old]; r == nil {
			r, replacesOrigin = &row{origin: old.tid}, true
		}
		delete(k.rows, old)
	}
	if r.now, r.deleted = "", e.Op == wal.Deleted; e.Op == wal.Inserted || e.Op == wal.Updated {
		r.now = e.New.String()
		k.rows[place{string(name), r.now}] = r
	}
	if name == "pg_authid" && r.deleted {
		k.dropsRole()
	}
	w := &write{position: position, catalog: name, op: e.Op, row: r, file: e.File, pages: e.Pages, replacesOrigin: replacesOrigin}
	if k.next == string(name) && w.updates() {
		r.shared = true
	} else {
		k.loose = append(k.loose, w)
	}
	k.next = ""
	return w
}
