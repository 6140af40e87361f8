package audit

import (
	"slices"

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
	pgType         catalog = "pg_type"

	pgDescription         catalog = "pg_description"
	pgLargeobjectMetadata catalog = "pg_largeobject_metadata"
	pgSeclabel            catalog = "pg_seclabel"
)

func (c catalog) in(list ...catalog) bool { return slices.Contains(list, c) }

// ofRoles reports whether mtm.tell_roles compares it.
func (c catalog) ofRoles() bool {
	return c.in("pg_authid", "pg_auth_members", pgRoleSetting, pgDatabase, "pg_shdescription", "pg_shseclabel")
}

func (c catalog) ofLargeObjects() bool { return c.in(pgLargeobject, pgLargeobjectMetadata) }

// eventless reports whether statements without event triggers write it. No temporary object has a row in such a one.
func (c catalog) eventless() bool {
	return c.ofRoles() || c.ofLargeObjects() || c.in(pgEventTrigger, "pg_parameter_acl")
}

// aboutAny reports whether its rows belong to objects of any kind.
func (c catalog) aboutAny() bool { return c.in(pgDepend, pgShdepend, pgDescription, pgSeclabel) }

// place is where a row version is.
type place struct{ catalog, tid string }

// row is a row of a catalog, through all its versions in the transaction.
type row struct {
	origin  string // the TID of its committed version; "" if the transaction inserted it
	born    int    // if so, the position of that write
	now     string // the TID of its last version; "" if it is deleted
	deleted bool
	shared  bool // a span or a mark has accounted for one of its writes
	local   bool // it concerns this node alone
}

// transient reports whether it came and went unaccounted for, so that nothing is left of it.
func (r *row) transient() bool { return r.origin == "" && r.deleted && !r.shared }

// write is an insert, update or delete of a row.
type write struct {
	position int // in the transaction's log
	catalog  catalog
	op       wal.CatalogOp
	row      *row
	file     wal.File
	newFile  bool // it comes with a new file of a logged or unlogged relation
	hidden   bool // a function made it that a command called

	pages   *wal.Pages // of pg_largeobject: it stands for all these
	attends bool       // its row belongs to a large object
	sent    bool       // a command about large objects made it, which nobody replays
}

func (w *write) inserts() bool { return w.op == wal.Inserted }
func (w *write) updates() bool { return w.op == wal.Updated }

// makesTable reports whether it is the first write for a table that is not temporary.
func (w *write) makesTable() bool { return w.newFile && w.catalog == pgType }

// changesOwner reports whether it may be part of a REASSIGN OWNED.
func (w *write) changesOwner() bool { return w.catalog.in(pgShdepend, pgNamespace) && w.updates() }

// follow walks through a transaction's log, and counts its writes to common catalogs.
func follow(log []wal.CatalogEntry, files map[wal.File]relation) (k *walk, writes int) {
	k = &walk{rows: map[place]*row{}}
	var last *write
	created := false // the entry before made a file
	for i, e := range log {
		switch rel := files[e.File]; {
		case e.Op == wal.Marked && rel.marks:
			k.mark(e.Mark)
		case e.Op == wal.CreatedInit && last != nil && last.position == i-1 && last.updates() && !last.newFile:
			last.newFile = true // an unlogged index or sequence gets its file afterwards
		case e.Op == wal.Created, e.Op == wal.CreatedInit:
			created = true
		case rel.name == "pg_statistic":
			k.statistics = true
		case (e.Op == wal.Paged) != (rel.name == pgLargeobject):
			k.rewritten = true
		case e.Op != wal.Marked && rel.common:
			before := last
			last = k.write(i, rel.name, e)
			last.attends = last.attendsOn(before)
			last.newFile, created = created, false
			writes++
		}
	}
	return k, writes
}

func (k *walk) write(position int, name catalog, e wal.CatalogEntry) *write {
	r := &row{born: position}
	if e.Op == wal.Updated || e.Op == wal.Deleted {
		old := place{string(name), e.Old.String()}
		if r = k.rows[old]; r == nil {
			r = &row{origin: old.tid}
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
	w := &write{position: position, catalog: name, op: e.Op, row: r, file: e.File, pages: e.Pages}
	if k.next == string(name) && w.updates() {
		r.shared = true
	} else {
		k.loose = append(k.loose, w)
	}
	k.next = ""
	return w
}
