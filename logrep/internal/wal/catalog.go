package wal

import "slices"

// CatalogOp says what kind of event a CatalogEntry records, such as the insert of a catalog row or the creation of a data file.
type CatalogOp uint8

// The kinds of CatalogEntry. The first three are writes to a catalog, or to a table with user_catalog_table.
const (
	Inserted CatalogOp = iota
	Updated
	Deleted
	Created     // the transaction created a data file for a logged relation
	CreatedInit // the transaction created the init fork of an unlogged relation
	// Marked means that the transaction inserted what looks like mtm's marker row for the start or end of a DDL statement, by which catalog writes
	// are told from direct DML. The caller must check that the entry's File is the table mtm.said.
	Marked
	// Paged stands for a run of writes to pg_largeobject, reduced to their counts and block ranges, by which the rows to replicate are found.
	Paged
)

// CatalogEntry is one event that the WAL shows for a transaction: a write to a catalog, the creation of a data file, or one of the marker rows with
// which mtm shows where DDL statements begin and end.
type CatalogEntry struct {
	Op       CatalogOp
	File     File
	Old, New TID // the row's replaced version and its new version
	// Mark is the text of a marker row, with which mtm shows where a DDL statement begins or ends. It is set only if Op is Marked.
	Mark string
	// Pages has the counts and block ranges of a run of writes to pg_largeobject. It is set only if Op is Paged.
	Pages *Pages
	xid   uint32 // the (sub)transaction that wrote the WAL record, so that the event can be dropped after a rollback to a savepoint
}

// XID returns the ID of the transaction or subtransaction that made the catalog write, or other event in the WAL, that e describes.
func (e CatalogEntry) XID() uint32 { return e.xid }

// MaxCatalogBytes bounds the memory for the catalog entries of one transaction. It allows about four million writes.
const (
	MaxCatalogBytes = 256 << 20
	entryBytes      = 64
)

// catalogLog holds one transaction's catalog entries in WAL order, up to MaxCatalogBytes.
type catalogLog struct {
	entries []CatalogEntry
	bytes   int
}

func (l *catalogLog) add(e CatalogEntry) {
	if l.bytes += entryBytes + len(e.Mark); l.bytes <= MaxCatalogBytes {
		l.entries = append(l.entries, e)
	}
}

// CatalogLog returns the transaction's catalog entries in order, without those of aborted subtransactions. If whole is false, the entries have
// exceeded MaxCatalogBytes and the later ones are missing.
func (t *Transaction) CatalogLog() (entries []CatalogEntry, whole bool) {
	entries = slices.DeleteFunc(slices.Clone(t.catalog.entries), func(e CatalogEntry) bool { return t.aborted[e.xid] })
	// Copy the last entry's summary of writes to pg_largeobject, because reading more WAL may still add to it.
	if n := len(entries); n > 0 && entries[n-1].Op == Paged {
		entries[n-1].Pages = entries[n-1].Pages.clone()
	}
	return entries, t.catalog.bytes <= MaxCatalogBytes
}

// noCommand is PostgreSQL's InvalidCommandId. As a row version's deleting command, it means that the version is not deleted.
const noCommand = ^uint32(0)

// newCID handles a NEW_CID record, which PostgreSQL writes before it inserts or deletes a row version in a catalog.
func (k *tracker) newCID(r *record, c *cursor) {
	c.take(8) // skip the ID of the top-level transaction, and the inserting command's ID (cmin)
	deleted := c.u32() != noCommand
	c.u32() // skip the combo command ID
	e := CatalogEntry{File: c.file(), xid: r.xid}
	if tid := (TID{uint32(c.u16())<<16 | uint32(c.u16()), c.u16()}); deleted {
		e.Op, e.Old = Deleted, tid
	} else {
		e.Op, e.New = Inserted, tid
	}
	if e.File.Database != k.database && e.File.Database != 0 {
		return
	}
	t := k.owner(r)
	if k.isPages(e.File) {
		t.catalog.addPage(e)
		return
	}
	if deleted && e.File.Database == 0 {
		t.retires.add(Retirement{File: e.File, xid: r.xid})
	}
	if all := t.catalog.entries; deleted && len(k.ownerless) > 0 && r.xid != t.xid && (len(all) == 0 || all[len(all)-1].xid != r.xid) {
		made := k.ownerless[0]
		k.ownerless, made.xid = k.ownerless[1:], r.xid
		t.catalog.add(made)
	}
	t.catalog.add(e)
}

// catalogUpdate handles the record of an update. If the two preceding catalog entries are that update's deletion and insertion, it merges them
// into one Updated entry.
func (k *tracker) catalogUpdate(r *record) {
	l := &k.owner(r).catalog
	n := len(l.entries)
	if n < 2 {
		return
	}
	old, fresh := &l.entries[n-2], l.entries[n-1]
	if old.Op == Deleted && fresh.Op == Inserted && fresh.xid == r.xid && fresh.File == r.pages[0].file && old.File == fresh.File {
		old.Op, old.New = Updated, fresh.New
		l.entries = l.entries[:n-1]
	}
}

const (
	storageCreate = 0x10
	initFork      = 3
	maxOwnerless  = 64
)

// created records the creation of a data file, which shows that the following update of pg_class needs no replication. A subtransaction that already
// has its locks, as in a second TRUNCATE, has no ID until that update. The file is then attributed to the next subtransaction that begins with a
// catalog update.
func (k *tracker) created(r *record, c *cursor) {
	e := CatalogEntry{Op: Created, File: c.file(), xid: r.xid}
	if c.u32() == initFork {
		e.Op = CreatedInit
	}
	switch {
	case e.File.Database != k.database:
	case r.xid != 0:
		k.owner(r).catalog.add(e)
	default:
		k.ownerless = append(k.ownerless[max(len(k.ownerless)-maxOwnerless, 0):], e)
	}
}

// These constants locate the columns of the table mtm.said in an insert record. mtm logs where DDL statements begin and end by rows with markPrefix.
// A row has 5 bytes of header, 1 of padding, an id of 16 bytes, and the texts prefix and content. A text of up to 126 bytes has a 1-byte length. A
// longer text is aligned, and has a 4-byte length. These rows are too short to be compressed.
const (
	markPrefix   = "mtm.mark"
	prefixAt     = 5 + 1 + 16 + 1
	contentAt    = prefixAt + len(markPrefix)
	maxShortText = 1 + 126
	longTextHead = 3 + 4
)

// marked collects from an insert record the rows that mtm's SQL code logs for the checks before t commits: the start or end of a statement, to tell
// DDL from direct catalog writes, or a dropped or renamed object, to find concurrent users of its name. It goes by the row's bytes alone, so those
// checks must verify that the table is mtm.said, which clients cannot write.
func (k *tracker) marked(t *Transaction, r *record) {
	if len(r.blockData) <= contentAt {
		return
	}
	content := r.blockData[contentAt:]
	if len(content) <= maxShortText {
		content = content[1:]
	} else {
		content = content[longTextHead:]
	}
	switch string(r.blockData[prefixAt:contentAt]) {
	case markPrefix:
		t.catalog.add(CatalogEntry{Op: Marked, File: r.pages[0].file, Mark: string(content), xid: r.xid})
	case retirePrefix:
		t.retires.add(Retirement{File: r.pages[0].file, Message: string(content[:min(len(content), maxRetirement)]), xid: r.xid})
	}
}
