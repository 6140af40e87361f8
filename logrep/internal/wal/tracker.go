package wal

import (
	"fmt"

	"mtm/internal/mtm"
)

// These are PostgreSQL's codes (in xl_info) for the kinds of WAL record that the reader interprets, grouped by resource manager.
const (
	opMask = 0x70 // selects the kind from the info bits of the managers Xact, Heap and Heap2

	xactCommit         = 0x00
	xactAbort          = 0x20
	xactCommitPrepared = 0x30
	xactAbortPrepared  = 0x40
	xactHasInfo        = 0x80

	heapInsert    = 0x00
	heapDelete    = 0x10
	heapUpdate    = 0x20
	heapHotUpdate = 0x40
	heapLock      = 0x60

	heap2MultiInsert = 0x50
	heap2LockUpdated = 0x60
	heap2NewCID      = 0x70

	multiXactCreate = 0x20

	standbyLock    = 0x00
	standbyRunning = 0x10
)

// The optional parts of a commit or abort record.
const (
	hasDatabase      = 1 << 0
	hasSubxacts      = 1 << 1
	hasFiles         = 1 << 2
	hasInvalidations = 1 << 3
	hasDroppedStats  = 1 << 8
)

// tracker keeps what the open transactions have done in one database.
type tracker struct {
	database uint32
	format   format
	pages    uint32                  // the filenode of pg_largeobject
	objects  uint32                  // the filenode of pg_largeobject_metadata
	open     map[uint32]*Transaction // the open and prepared transactions, by top-level transaction ID
	subs     map[uint32]*Transaction // maps the ID of each subtransaction to its open top-level transaction
	rows     lockTable
	// lastXID and last cache the latest lookup of the transaction that wrote a WAL record. lastXID is the record's transaction ID, or 0.
	lastXID uint32
	last    *Transaction // the top-level transaction of the latest WAL record that was looked up, as a cache

	// ownerless has the creations of data files whose WAL records have no transaction ID, as in a repeated TRUNCATE. Each is attributed to the next
	// subtransaction that begins with a catalog update, which would otherwise be refused as an unreplicated change of a definition.
	ownerless []CatalogEntry
	// retired has the renames and drops of objects by committed transactions, to find the open transactions that may have used the old names.
	retired retiredLog

	// known is the slot's confirmed position when the reader started. The reader has seen every transaction that ends later from its first record on.
	known mtm.LSN
	// unsent has the end positions of the transactions that bypassed mtm and committed changes of large objects on this node alone. Capture fetches
	// them with Reader.Unsent, and alerts the operator that the nodes differ.
	unsent []mtm.LSN

	// ownPrefix begins the names of the transactions that this node prepares for its own clients, as opposed to those that it applies for other
	// nodes.
	ownPrefix    []byte
	clientOrigin bool

	// others, if not nil, is told of writing transactions in other databases, so that those get decoded too, and of the ends of mtm's prepared
	// transactions.
	others Others
	passed mtm.LSN // the end position of the last WAL record that was processed

	// Each of changed is called at each commit with the relations and other objects whose definitions the transaction may have changed.
	changed []func([]mtm.CatalogChange)

	publication publicationWatch
}

func newTracker(database uint32, f format) *tracker {
	return &tracker{database: database, format: f, open: map[uint32]*Transaction{}, subs: map[uint32]*Transaction{}, rows: newLockTable()}
}

// add processes the next WAL record, and updates the state of the transaction that wrote it.
func (k *tracker) add(r *record) error {
	k.reportToOthers(r)
	k.origins(r)
	c := cursor{b: r.data}
	switch r.manager {
	case managerXact:
		k.xact(r, &c)
	case managerStorage:
		if r.info == storageCreate {
			k.created(r, &c)
		}
	case managerStandby:
		k.standby(r, &c)
	case managerMultiXact:
		if r.info == multiXactCreate {
			k.rows.multis.add(&c, k.format)
		}
	case managerHeap:
		k.heap(r, &c)
	case managerHeap2:
		k.heap2(r, &c)
	case managerMessage:
		k.message(r)
	}
	if r.manager != managerXact {
		k.vouched(r)
	}
	if c.short {
		return fmt.Errorf("%w: the record at %v is too short for its kind", ErrFormat, r.start)
	}
	return nil
}

// owner is the transaction that wrote r; nil if none did. A subtransaction's first record names its top-level transaction.
func (k *tracker) owner(r *record) *Transaction {
	if r.xid != k.lastXID {
		k.lastXID, k.last = r.xid, k.findOwner(r)
	}
	return k.last
}

func (k *tracker) findOwner(r *record) *Transaction {
	if t := k.subs[r.xid]; t != nil || r.xid == 0 {
		return t
	}
	top := r.xid
	if r.top != 0 {
		top = r.top
	}
	t := k.open[top]
	if t == nil {
		t = &Transaction{xid: top, retiredBefore: k.retired.end()}
		k.open[top] = t
	}
	if top != r.xid {
		k.subs[r.xid], t.subs = t, append(t.subs, r.xid)
	}
	return t
}

func (k *tracker) end(xid uint32) {
	t := k.open[xid]
	if t == nil {
		return
	}
	for _, sub := range t.subs {
		delete(k.subs, sub)
	}
	k.rows.release(t)
	delete(k.open, xid)
	k.lastXID, k.last = 0, nil
}

func (k *tracker) xact(r *record, c *cursor) {
	switch r.info & opMask {
	case xactCommit:
		k.noteUnsent(r)
		messages := k.invalidations(r, c)
		k.invalidated(r.xid, messages)
		k.republished(r, messages)
		k.retired.take(k.open[r.xid])
		k.end(r.xid)
	case xactAbort: // aborts a transaction, or a subtransaction together with those that were released into it
		k.end(r.xid)
		k.abortSub(r.xid)
		for range subxactCount(r, c) {
			k.abortSub(c.u32())
		}
	case xactCommitPrepared:
		messages := k.invalidations(r, c)
		xid := c.u32()
		k.invalidated(xid, messages)
		k.republished(r, messages)
		k.retired.take(k.open[xid])
		k.end(xid)
	case xactAbortPrepared:
		k.end(k.preparedXID(r, c))
	default:
		if t := k.owner(r); t != nil && r.info&opMask == xactPrepare {
			t.prepared = true
		}
	}
}

func (k *tracker) abortSub(xid uint32) {
	t := k.subs[xid]
	if t == nil {
		return
	}
	if t.aborted == nil {
		t.aborted = map[uint32]bool{}
	}
	t.aborted[xid] = true
}

// endFlags reads the start of a commit or abort record, up to its list of subtransactions, and returns which parts it has.
func endFlags(r *record, c *cursor) (flags uint32) {
	c.take(8) // skip the timestamp of the commit or abort
	if r.info&xactHasInfo != 0 {
		flags = c.u32()
	}
	if flags&hasDatabase != 0 {
		c.take(8)
	}
	return flags
}

func subxactCount(r *record, c *cursor) int {
	if endFlags(r, c)&hasSubxacts == 0 {
		return 0
	}
	return c.count(4)
}

// preparedXID reads the record of a COMMIT PREPARED or ROLLBACK PREPARED, and returns the ID of the transaction that it ends.
func (k *tracker) preparedXID(r *record, c *cursor) uint32 {
	k.invalidations(r, c)
	return c.u32()
}

// invalidations reads the four optional arrays of a commit or abort record, and returns the last of them, the invalidation messages.
func (k *tracker) invalidations(r *record, c *cursor) (last []byte) {
	flags := endFlags(r, c)
	for _, array := range [...]struct {
		flag uint32
		size int
	}{{hasSubxacts, 4}, {hasFiles, 12}, {hasDroppedStats, k.format.statsItem}, {hasInvalidations, invalidationSize}} {
		if last = nil; flags&array.flag != 0 {
			n := c.count(array.size) * array.size
			last, c.b = c.b[:n], c.b[n:]
		}
	}
	return last
}

func (k *tracker) standby(r *record, c *cursor) {
	switch {
	case r.info == standbyLock && r.xid != 0: // a lock record without a transaction ID only repeats the locks of all transactions
		t := k.owner(r)
		for range c.count(12) {
			if xid, database, relation := c.u32(), c.u32(), c.u32(); database == k.database {
				t.exclusive = append(t.exclusive, exclusiveLock{xid, relation})
			}
		}
	case r.info == standbyRunning:
		// A transaction that ended in a crash has no commit or abort record. So forget all that are older than the oldest running one.
		c.take(16)
		oldest := c.u32()
		for xid := range k.open {
			if int32(xid-oldest) < 0 && !c.short {
				k.end(xid)
			}
		}
	}
}

// inDatabase reports whether a record about a row belongs to a transaction in the tracker's database.
func (k *tracker) inDatabase(r *record) bool {
	return r.xid != 0 && len(r.pages) > 0 && r.pages[0].file.Database == k.database
}

// isPages reports whether f is the file of pg_largeobject.
func (k *tracker) isPages(f File) bool { return f.Database == k.database && f.Node == k.pages }

func (k *tracker) heap(r *record, c *cursor) {
	// An update of a catalog row was recorded as a delete and an insert, so merge the two. This precedes the test of the database, to cover shared
	// catalogs.
	if op := r.info & opMask; (op == heapUpdate || op == heapHotUpdate) && r.xid != 0 && len(r.pages) > 0 {
		k.catalogUpdate(r)
	}
	if !k.inDatabase(r) || k.isPages(r.pages[0].file) {
		return
	}
	switch t := k.owner(r); r.info & opMask {
	case heapInsert:
		k.rows.inserted(t, r, c)
		t.taken.note(r.pages[0].file, mtm.Inserted)
		k.marked(t, r)
	case heapDelete:
		k.rows.deleted(t, r, c)
	case heapUpdate, heapHotUpdate:
		k.rows.updated(t, r, c)
	case heapLock:
		k.rows.locked(t, r, c)
	}
}

func (k *tracker) heap2(r *record, c *cursor) {
	switch op := r.info & opMask; {
	case op == heap2LockUpdated && k.inDatabase(r):
		k.rows.locked(k.owner(r), r, c)
	case op == heap2MultiInsert && k.inDatabase(r):
		k.owner(r).taken.note(r.pages[0].file, mtm.Inserted)
	case op == heap2NewCID && r.xid != 0:
		k.newCID(r, c)
	}
}
