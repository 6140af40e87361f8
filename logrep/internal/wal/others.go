package wal

import (
	"bytes"

	"mtm/internal/mtm"
)

// Logical decoding shows only one database, but the WAL covers all. So the WAL reader reports when another database has something to decode.

const (
	xactPrepare = 0x10
	hasGID      = 1 << 7
	// prepareDatabaseAt is the offset of the database's OID in a PREPARE record, after a magic number, a length and the transaction ID.
	prepareDatabaseAt = 12
)

// Others receives events of other databases than the reader's, in WAL order, from the slot's confirmed position on.
type Others interface {
	// Wrote reports that the record between start and end commits or prepares a transaction that may have changed rows in database, and that
	// this node did not apply for another node.
	Wrote(database uint32, start, end mtm.LSN)
	// Ended reports that one of mtm's prepared transactions was committed or rolled back, in any database.
	Ended(mtm.Ended)
}

// Watch makes the reader tell others of commits in databases other than the slot's, which need decoding of their own, and of the ends of mtm's
// prepared transactions.
func (r *Reader) Watch(others Others) { r.tracker.others = others }

// Passed returns a WAL position up to which the reader has notified the receiver given to Watch of all commits in databases other than the slot's,
// and of all commits and rollbacks of mtm's prepared transactions.
func (r *Reader) Passed() mtm.LSN { return max(r.tracker.passed, r.tracker.known) }

// reportToOthers notifies the listener given to Watch if r commits or prepares a writing transaction in a database other than the slot's, which then
// needs decoding too. It also reports the outcome of each of mtm's prepared transactions, since anybody may have ended one. It must be called before
// the transaction that r ends is removed from k.open.
func (k *tracker) reportToOthers(r *record) {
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

// endedIn returns the OID of the database in a commit or abort record, or 0 if the record names none.
func endedIn(r *record) uint32 {
	c := cursor{b: r.data}
	if c.take(8); r.info&xactHasInfo == 0 || c.u32()&hasDatabase == 0 {
		return 0
	}
	return c.u32()
}
