package wal

import (
	"bytes"

	"mtm"
)

// Logical decoding shows one database. The log has all, so the reader tells when another has something to decode.

const (
	xactPrepare = 0x10
	hasGID      = 1 << 7
	// Before the database in a PREPARE's record: a magic number, a length and the transaction.
	prepareDatabaseAt = 12
)

// Others is told what happens in other databases, in the order of the log, from the slot's confirmed position on.
type Others interface {
	// Wrote: the record between start and end commits or prepares a transaction that may have changed rows, and that this node did not apply for another.
	Wrote(database uint32, start, end mtm.LSN)
	// Ended: one of mtm's prepared transactions was committed or rolled back, in any database.
	Ended(mtm.Ended)
}

// Watch has the reader tell others.
func (r *Reader) Watch(others Others) { r.tracker.others = others }

// Passed is a position up to which Others has been told all.
func (r *Reader) Passed() mtm.LSN { return max(r.tracker.passed, r.tracker.known) }

// elsewhere takes each record, before the tracker forgets the transaction that it ends.
func (k *tracker) elsewhere(r *record) {
	if k.passed = r.end; k.others == nil {
		return
	}
	if r.manager == managerHeap || r.manager == managerHeap2 {
		if t := k.owner(r); t != nil {
			t.changesRows = true
		}
	}
	if r.manager != managerXact || r.end <= k.known {
		return
	}
	c := cursor{b: r.data}
	switch op := r.info & opMask; op {
	case xactPrepare:
		c.take(prepareDatabaseAt)
		if database := c.u32(); database != k.database && !r.imported {
			k.others.Wrote(database, r.start, r.end)
		}
	case xactCommit:
		if database, t := endedIn(r), k.open[r.xid]; database != k.database && t != nil && t.changesRows {
			k.others.Wrote(database, r.start, r.end)
		}
	case xactCommitPrepared, xactAbortPrepared:
		k.preparedXID(r, &c)
		name, _, _ := bytes.Cut(c.b, []byte{0})
		if e, ours := mtm.ParseEnded(string(name), op == xactCommitPrepared, r.end); ours && endFlags(r, &cursor{b: r.data})&hasGID != 0 {
			e.Elsewhere = endedIn(r) != k.database
			k.others.Ended(e)
		}
	}
}

// endedIn is the database of a commit or abort record; 0: it names none.
func endedIn(r *record) uint32 {
	c := cursor{b: r.data}
	if c.take(8); r.info&xactHasInfo == 0 || c.u32()&hasDatabase == 0 {
		return 0
	}
	return c.u32()
}
