package wal

import (
	"slices"

	"mtm/internal/mtm"
)

// Strength is the mode of a row lock, from FOR KEY SHARE to FOR UPDATE.
type Strength uint8

// The strengths, from the weakest to the strongest. Their values are PostgreSQL's for the members of a multixact.
const (
	KeyShare Strength = iota
	Share
	NoKeyUpdate
	Update
)

// Mode returns the SQL locking clause that corresponds to s.
func (s Strength) Mode() mtm.RowLockMode {
	return [...]mtm.RowLockMode{KeyShare: mtm.ForKeyShare, Share: mtm.ForShare, NoKeyUpdate: mtm.ForNoKeyUpdate, Update: mtm.ForUpdate}[s]
}

// These constants bound how many row locks and written row versions the WAL reader remembers for one open transaction. Each takes 16 to 40 bytes.
const (
	// MaxRowLocks is how many row locks of a transaction are remembered one by one, for the other nodes to take. For further locks only the table's
	// data file is recorded, and the other nodes lock the whole table.
	MaxRowLocks = 1_000_000
	// maxUpdates is how many updates of a transaction are remembered, to trace a lock on its own new row version back to the original version. Only
	// that one is visible to the session that reads the locked row's key for the other nodes.
	maxUpdates = 100_000
	// maxInserts is how many inserts of a transaction are remembered, so that its locks on its own new rows are not sent to the other nodes.
	// Forgetting an insert only costs a lookup of the row's key, in a session that cannot see the row.
	maxInserts = 1000
)

// markKind says what a transaction has done to a row version.
type markKind uint8

const (
	markLocked markKind = iota
	markUpdated
	markDeleted
)

// mark records that a subtransaction has locked a row version, which the other nodes must then lock too. It may also record a later update or delete
// of a locked version, which can make replicating the lock unnecessary.
type mark struct {
	owner  *Transaction
	xid    uint32
	offset uint16
	kind   markKind
	// strength is the mode in which the subtransaction has locked the row version. It is unset if kind is an update or a delete.
	strength Strength
}

// version is a row version that a subtransaction has written.
type version struct {
	xid  uint32
	file File
	// tid is where the new row version is, and old is the version that it replaces. old is zero for an insert, since real offsets begin at 1.
	tid, old TID
	at       mtm.LSN // where the record of an update begins
}

// heldLocks is what the WAL has shown of one open transaction's row locks, and of the row versions that it has written.
type heldLocks struct {
	// table holds the row locks of all open transactions, by page. It is nil until this transaction takes its first row lock.
	table *lockTable
	pages map[page]struct{}
	marks int
	// unlisted has the data files in which the transaction has locked rows beyond the first MaxRowLocks. The other nodes lock those tables as a
	// whole.
	unlisted map[File]struct{}
	tallies  tallies
	written  []version
	// updatesTruncated is true if the transaction has written too many rows (maxUpdates) to remember them all. A lock on one of its own row versions
	// can then not always be traced back to the original row.
	updatesTruncated bool
}

// lockTable holds the row locks of all open transactions. It is keyed by page, because an update must find other transactions' locks on its row.
type lockTable struct {
	marks  map[page][]mark
	multis multiCache

	// vacant is the heap page whose list of row locks has most recently become empty, and vacatedBy is the transaction that held the last lock.
	// Removing the page from marks and from that transaction's pages is deferred, because a bulk update adds a lock for each row and drops it again
	// at the row's update.
	vacant    page
	vacatedBy *Transaction
}

func newLockTable() lockTable { return lockTable{marks: map[page][]mark{}} }

// The bits of a heap record that describe the row's xmax.
const (
	xmaxIsMulti     = 0x01
	xmaxExclusive   = 0x04
	xmaxKeyShare    = 0x08
	xmaxKeysUpdated = 0x10
)

// strengthOf returns the lock strength that the xmax bits of a heap record stand for. For a multixact, that is the strongest member's.
func strengthOf(bits uint8) Strength {
	switch {
	case bits&xmaxKeysUpdated != 0:
		return Update
	case bits&(xmaxExclusive|xmaxKeyShare) == xmaxKeyShare:
		return KeyShare
	case bits&xmaxKeyShare != 0:
		return Share
	}
	return NoKeyUpdate
}

// locked handles the record of a row lock that transaction t has taken.
func (l *lockTable) locked(t *Transaction, r *record, c *cursor) {
	xmax, offset, bits := c.u32(), c.u16(), c.u8()
	strength := strengthOf(bits)
	if bits&xmaxIsMulti != 0 {
		strength = l.multis.strength(xmax, r.xid, strength)
	}
	l.add(r.pages[0], mark{owner: t, xid: r.xid, offset: offset, strength: strength})
	t.locks.tallies.count(r.pages[0].file, r.xid, 1)
	t.taken.add(TakenLock{XID: r.xid, File: r.pages[0].file, RowLock: RowLock{TID{r.pages[0].block, offset}, strength}, at: r.start, multi: bits&xmaxIsMulti != 0}, 0)
}

func (l *lockTable) add(p page, m mark) {
	held := &m.owner.locks
	if held.table == nil {
		held.table, held.pages, held.unlisted = l, map[page]struct{}{}, map[File]struct{}{}
	}
	if held.marks >= MaxRowLocks {
		held.unlisted[p.file] = struct{}{}
		return
	}
	held.marks++
	held.pages[p] = struct{}{}
	l.marks[p] = append(l.marks[p], m)
}

// insertIsSpeculative flags a speculative insert, which may be undone at once. That frees its TID for another transaction's row.
const insertIsSpeculative = 0x04

func (l *lockTable) inserted(t *Transaction, r *record, c *cursor) {
	if offset, flags := c.u16(), c.u8(); flags&insertIsSpeculative == 0 && len(t.locks.written) < maxInserts {
		t.locks.written = append(t.locks.written, version{xid: r.xid, file: r.pages[0].file, tid: TID{r.pages[0].block, offset}})
	}
}

func (l *lockTable) deleted(t *Transaction, r *record, c *cursor) {
	c.u32() // skip the deleted row's xmax in the WAL record
	t.locks.tallies.rekey(r.pages[0].file)
	offset := c.u16()
	t.taken.change(r, r.pages[0], offset, Update, mtm.Deleted)
	l.changed(r.pages[0], mark{owner: t, xid: r.xid, offset: offset, kind: markDeleted})
}

// updated handles the record of an update by transaction t. The record's first page has the new row version, and its last page the old one.
func (l *lockTable) updated(t *Transaction, r *record, c *cursor) {
	from, to := r.pages[len(r.pages)-1], r.pages[0]
	c.u32() // the old xmax
	oldOffset := c.u16()
	strength := NoKeyUpdate
	if c.u8()&xmaxKeysUpdated != 0 {
		t.locks.tallies.rekey(from.file)
		strength = Update
	}
	c.take(5) // flags, and the new xmax
	newOffset := c.u16()
	if len(t.locks.written) < maxUpdates {
		t.locks.written = append(t.locks.written, version{r.xid, to.file, TID{to.block, newOffset}, TID{from.block, oldOffset}, r.start})
	} else {
		t.locks.updatesTruncated = true
	}
	if from != to {
		l.dropLockOfUpdate(from, mark{owner: t, xid: r.xid, offset: oldOffset})
	}
	t.taken.change(r, from, oldOffset, strength, t.keyChange(r, from.file, strength))
	for _, m := range l.marks[from] {
		if m.offset == oldOffset && m.owner != t && m.kind == markLocked && m.strength == KeyShare { // only KeyShare permits an update
			m.offset = newOffset
			l.add(to, m)
		}
	}
	l.changed(from, mark{owner: t, xid: r.xid, offset: oldOffset, kind: markUpdated})
}

// keyChange says what the update r, which locks its row with strength, does to a unique key. An update also keeps the strength of the
// transaction's own FOR UPDATE.
func (t *Transaction) keyChange(r *record, file File, strength Strength) mtm.Changes {
	switch {
	case strength != Update || r.info&opMask == heapHotUpdate:
		return 0
	case t.locks.tallies.any(file):
		return mtm.Deleted
	}
	return mtm.Rekeyed
}

// dropLockOfUpdate removes the row lock that an update takes while it looks for another page for the new version. That lock need not be
// replicated, because the update takes it on the other nodes too.
func (l *lockTable) dropLockOfUpdate(p page, update mark) {
	for i, m := range slices.Backward(l.marks[p]) {
		if m.xid == update.xid && m.offset == update.offset && m.kind == markLocked {
			l.keep(p, update.owner, slices.Delete(l.marks[p], i, i+1))
			update.owner.locks.tallies.count(p.file, update.xid, -1)
			return
		}
	}
}

// covers reports whether an update or delete (k) of a row blocks everything that a lock of strength s on the row blocks. The lock then need not be
// replicated, because applying the change has the same effect on the other nodes.
func (k markKind) covers(s Strength) bool { return k == markDeleted || k == markUpdated && s < Update }

// changed records an update or a delete. It removes the same subtransaction's locks that the change covers, since they cannot outlive it. So
// upserts and triggers leave no row locks to replicate.
func (l *lockTable) changed(p page, change mark) {
	t := change.owner
	if t.locks.marks == 0 {
		return
	}
	locked := false
	l.keep(p, t, slices.DeleteFunc(l.marks[p], func(m mark) bool {
		if m.owner != t || m.offset != change.offset || m.kind != markLocked {
			return false
		}
		covered := m.xid == change.xid && change.kind.covers(m.strength)
		locked = locked || !covered
		return covered
	}))
	if locked {
		l.add(p, change)
	}
}

// keep stores left as the row locks to replicate for heap page p, after the caller has removed some of transaction t's. It lowers t's count of locks,
// which MaxRowLocks limits.
func (l *lockTable) keep(p page, t *Transaction, left []mark) {
	t.locks.marks -= len(l.marks[p]) - len(left)
	if len(left) == 0 && (p != l.vacant || t != l.vacatedBy) {
		l.forgetVacant()
		l.vacant, l.vacatedBy = p, t
	}
	l.marks[p] = left
}

// forgetVacant frees the bookkeeping for the heap page that most recently lost its last row lock, unless it has locks again. That is deferred because
// a bulk update adds and drops a lock for each row of a page.
func (l *lockTable) forgetVacant() {
	if l.vacatedBy != nil && len(l.marks[l.vacant]) == 0 {
		delete(l.marks, l.vacant)
		delete(l.vacatedBy.locks.pages, l.vacant)
	}
	l.vacatedBy = nil
}

// release forgets the recorded row locks and changes of a transaction that has committed or aborted.
func (l *lockTable) release(t *Transaction) {
	for p := range t.locks.pages {
		l.keep(p, t, slices.DeleteFunc(l.marks[p], func(m mark) bool { return m.owner == t }))
	}
	l.forgetVacant()
}

// multiCache holds the members of the latest multixacts, from the WAL records that created them. The record of a lock on a row with other lockers
// names only a multixact, and its members tell which mode the new locker took. That multixact is usually recent, so a small cache suffices.
type multiCache struct{ slots [4096]multi }

type multi struct {
	id      uint32
	members []member
}

type member struct {
	xid      uint32
	strength Strength
}

// statusNoKeyUpdate is the multixact status of a member that has updated the row. The next status is for a key update or a delete. All lower
// statuses are locks.
const statusNoKeyUpdate = 4

// add handles the record that creates a multixact, and caches its members.
func (m *multiCache) add(c *cursor, f format) {
	id := c.u32()
	c.take(f.multiOffset)
	slot := &m.slots[id%uint32(len(m.slots))]
	slot.id, slot.members = id, slot.members[:0]
	for range c.count(8) {
		xid, status := c.u32(), c.u32()
		if status >= statusNoKeyUpdate {
			status = status - statusNoKeyUpdate + uint32(NoKeyUpdate)
		}
		slot.members = append(slot.members, member{xid, Strength(min(status, uint32(Update)))})
	}
}

// strength returns the strength of xid's lock in multixact id, or strongest if the multixact is no longer cached.
func (m *multiCache) strength(id, xid uint32, strongest Strength) Strength {
	slot := &m.slots[id%uint32(len(m.slots))]
	own, found := KeyShare, false
	for _, member := range slot.members {
		if slot.id == id && member.xid == xid {
			own, found = max(own, member.strength), true
		}
	}
	if !found {
		return strongest
	}
	return own
}
