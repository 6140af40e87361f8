package wal

import (
	"slices"

	"mtm"
)

// Strength is that of a row lock.
type Strength uint8

// The strengths, from the weakest to the strongest. Their values are PostgreSQL's for the members of a multixact.
const (
	KeyShare Strength = iota
	Share
	NoKeyUpdate
	Update
)

// Mode is s as SQL names it.
func (s Strength) Mode() mtm.RowLockMode {
	return [...]mtm.RowLockMode{KeyShare: mtm.ForKeyShare, Share: mtm.ForShare, NoKeyUpdate: mtm.ForNoKeyUpdate, Update: mtm.ForUpdate}[s]
}

// Bounds on what is kept of one transaction. An entry takes 16 to 32 bytes.
const (
	// MaxRowLocks is how many row locks are listed. Beyond that, only their files are.
	MaxRowLocks = 1_000_000
	// maxUpdates is how many of its updates are remembered, to tell which row it means when it locks its own new version.
	maxUpdates = 100_000
	// maxInserts is the same for inserts. Forgetting one only costs a lookup that finds nothing.
	maxInserts = 1000
)

// markKind says what a transaction has done to a row version.
type markKind uint8

const (
	markLocked markKind = iota
	markUpdated
	markDeleted
)

// mark is one thing that a subtransaction has done to a row version. Changes are marked only on versions that their transaction has locked.
type mark struct {
	owner    *Transaction
	xid      uint32
	offset   uint16
	kind     markKind
	strength Strength // of markLocked
}

// version is a row version that a subtransaction has written.
type version struct {
	xid      uint32
	file     File
	tid, old TID // old is zero for an insert: offsets begin at 1
}

// heldLocks is a transaction's part of the lockTable.
type heldLocks struct {
	table     *lockTable // nil before its first lock
	pages     map[page]struct{}
	marks     int
	unlisted  map[File]struct{} // files with locks beyond MaxRowLocks
	written   []version
	forgetful bool // it has made more than maxUpdates
}

// lockTable has the row locks of all open transactions, by page: an update must find those of others on its row.
type lockTable struct {
	marks  map[page][]mark
	multis multiCache

	// The page that last lost all its marks, and whose they were. It stays listed: a bulk update locks and frees it for each of its rows.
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

// strengthOf is the lock that such bits stand for. For a multixact, that is its strongest member's.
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

// locked takes a record of a row lock.
func (l *lockTable) locked(t *Transaction, r *record, c *cursor) {
	xmax, offset, bits := c.u32(), c.u16(), c.u8()
	strength := strengthOf(bits)
	if bits&xmaxIsMulti != 0 {
		strength = l.multis.strength(xmax, r.xid, strength)
	}
	l.add(r.pages[0], mark{owner: t, xid: r.xid, offset: offset, strength: strength})
	t.taken.add(TakenLock{XID: r.xid, File: r.pages[0].file, RowLock: RowLock{TID{r.pages[0].block, offset}, strength}, at: r.start, multi: bits&xmaxIsMulti != 0})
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

// insertIsSpeculative is a flag of an insert that may be taken back at once, which frees its TID for another transaction's row.
const insertIsSpeculative = 0x04

func (l *lockTable) inserted(t *Transaction, r *record, c *cursor) {
	if offset, flags := c.u16(), c.u8(); flags&insertIsSpeculative == 0 && len(t.locks.written) < maxInserts {
		t.locks.written = append(t.locks.written, version{xid: r.xid, file: r.pages[0].file, tid: TID{r.pages[0].block, offset}})
	}
}

func (l *lockTable) deleted(t *Transaction, r *record, c *cursor) {
	c.u32() // xmax
	l.changed(r.pages[0], mark{owner: t, xid: r.xid, offset: c.u16(), kind: markDeleted})
}

// updated takes a record of an update. Its first page has the new version, and its last one the old.
func (l *lockTable) updated(t *Transaction, r *record, c *cursor) {
	from, to := r.pages[len(r.pages)-1], r.pages[0]
	c.u32() // the old xmax
	oldOffset := c.u16()
	c.take(6) // flags, and the new xmax
	newOffset := c.u16()
	if len(t.locks.written) < maxUpdates {
		t.locks.written = append(t.locks.written, version{r.xid, to.file, TID{to.block, newOffset}, TID{from.block, oldOffset}})
	} else {
		t.locks.forgetful = true
	}
	if from != to {
		l.dropLockOfUpdate(from, mark{owner: t, xid: r.xid, offset: oldOffset})
	}
	for _, m := range l.marks[from] {
		if m.offset == oldOffset && m.owner != t && m.kind == markLocked && m.strength == KeyShare { // no other lock admits an update
			m.offset = newOffset
			l.add(to, m)
		}
	}
	l.changed(from, mark{owner: t, xid: r.xid, offset: oldOffset, kind: markUpdated})
}

// dropLockOfUpdate removes the lock that an update takes while it looks for another page. The other nodes' update takes it too.
func (l *lockTable) dropLockOfUpdate(p page, update mark) {
	for i, m := range slices.Backward(l.marks[p]) {
		if m.xid == update.xid && m.offset == update.offset && m.kind == markLocked {
			l.keep(p, update.owner, slices.Delete(l.marks[p], i, i+1))
			return
		}
	}
}

// covers reports whether a change keeps others from all that a lock does, also where it is applied.
func (k markKind) covers(s Strength) bool { return k == markDeleted || k == markUpdated && s < Update }

// changed notes an update or a delete. It replaces the locks that it covers and that cannot outlive it, so upserts and triggers leave nothing.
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

// keep sets the marks of a page to those that are left after some of t's were removed.
func (l *lockTable) keep(p page, t *Transaction, left []mark) {
	t.locks.marks -= len(l.marks[p]) - len(left)
	if len(left) == 0 && (p != l.vacant || t != l.vacatedBy) {
		l.forgetVacant()
		l.vacant, l.vacatedBy = p, t
	}
	l.marks[p] = left
}

// forgetVacant takes the vacant page off the lists, unless it has marks again.
func (l *lockTable) forgetVacant() {
	if l.vacatedBy != nil && len(l.marks[l.vacant]) == 0 {
		delete(l.marks, l.vacant)
		delete(l.vacatedBy.locks.pages, l.vacant)
	}
	l.vacatedBy = nil
}

// release forgets the marks of a transaction that has ended.
func (l *lockTable) release(t *Transaction) {
	for p := range t.locks.pages {
		l.keep(p, t, slices.DeleteFunc(l.marks[p], func(m mark) bool { return m.owner == t }))
	}
	l.forgetVacant()
}

// multiCache has the members of the latest multixacts. A lock beside others names only the multixact, which its session has just made or read.
type multiCache struct{ slots [4096]multi }

type multi struct {
	id      uint32
	members []member
}

type member struct {
	xid      uint32
	strength Strength
}

// statusNoKeyUpdate is the first status of a member that has changed the row; the next one is for changes of its key, and deletes.
const statusNoKeyUpdate = 4

// add takes the record that creates a multixact.
func (m *multiCache) add(c *cursor) {
	id := c.u32()
	c.u32() // where its members are stored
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

// strength is that of xid's lock in a multixact, or strongest if that is not known any more.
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
