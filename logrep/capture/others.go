package capture

import (
	"maps"
	"sync"
	"sync/atomic"

	"mtm/internal/mtm"
)

// Only the cluster's main (home) database has a permanent replication slot. Each other replicated database is decoded on demand by its own Capture,
// called a follower, from a temporary copy of that slot. So the permanent slot is not confirmed beyond any position at which a follower may have to
// start:
//
//   - the position that a running follower has confirmed;
//   - the first transaction in another database that no follower has decoded.
//
// No Capture confirms a position beyond the point to which it has read the WAL itself.

// others tracks which WAL the replicated databases besides the main (home) one still have to decode. They use temporary copies of the main database's
// replication slot, so that slot must retain that WAL. others implements wal.Others.
type others struct {
	home *Capture
	// passedAt is the WAL position up to which capture has handled the events that it reads directly from the WAL, such as commits in other
	// databases. Only the goroutine that reads the replication stream changes it.
	passedAt atomic.Uint64

	mu        sync.Mutex // lock order: take this mutex before the mu of any Capture
	began     mtm.LSN    // the position at which the WAL ended when this process started, or 0 if not known yet
	confirmed mtm.LSN    // the position last confirmed for the node's permanent replication slot, kept so that it never decreases
	// unseen maps the OID of each other database to the range of WAL in which it may have transactions that are not decoded yet.
	unseen  map[uint32]span
	running map[*Capture]int
}

// span is a range of the WAL, from the start of one record to the end of the same or a later one.
type span struct{ from, to mtm.LSN }

// Wrote implements wal.Others.
func (o *others) Wrote(database uint32, start, end mtm.LSN) {
	if !o.home.cfg.Several() {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	s, known := o.unseen[database]
	if !known {
		s.from = start
	}
	o.unseen[database] = span{min(s.from, start), max(s.to, end)}
}

// Ended implements wal.Others.
func (o *others) Ended(e mtm.Ended) {
	if e.LSN > o.start() && o.home.cfg.Ended != nil {
		o.home.cfg.Ended(e)
	}
}

// start returns the position at which the WAL ended when this process started, or 0 if that is not known yet.
func (o *others) start() mtm.LSN {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.began
}

// opened is called when a replication stream starts. It records the slot's confirmed position, and began, the end of the WAL when this process
// started, which separates this process's transactions from those of earlier runs.
func (o *others) opened(began, confirmed mtm.LSN) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.began, o.confirmed = began, max(o.confirmed, confirmed)
	o.passed(confirmed)
}

func (o *others) passed(at mtm.LSN) { o.passedAt.Store(uint64(max(o.searched(), at))) }

// searched returns the position up to which the raw WAL has been scanned for events that logical decoding does not show, such as commits in other
// databases. The slot is never confirmed beyond it, or such an event could be missed.
func (o *others) searched() mtm.LSN { return mtm.LSN(o.passedAt.Load()) }

// confirm returns the position to confirm for the node's only permanent slot, which is in the main (home) database. The other replicated databases
// are decoded from copies of that slot, so the result is less than lsn if one of them still needs earlier WAL. The result never decreases.
func (o *others) confirm(lsn mtm.LSN) mtm.LSN {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.home.cfg.Several() {
		for _, s := range o.unseen {
			lsn = min(lsn, s.from)
		}
		for follower := range o.running {
			lsn = min(lsn, follower.Confirmed())
		}
	}
	o.confirmed = max(o.confirmed, lsn)
	return o.confirmed
}

// hold keeps the main (home) database's slot from advancing beyond the position that follower has confirmed, until release is called. follower
// decodes another database from a temporary copy of that slot, and needs a new copy from that position if it reconnects.
func (o *others) hold(follower *Capture) (release func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.running[follower]++
	return func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		if o.running[follower]--; o.running[follower] == 0 {
			delete(o.running, follower)
		}
	}
}

// Unseen maps the OID of each database besides the main one that may have undecoded transactions to the end position of the last of them. The node's
// permanent slot retains their WAL until the caller has had them decoded, and reports that with Seen.
func (c *Capture) Unseen() map[uint32]mtm.LSN {
	c.others.mu.Lock()
	unseen := maps.Clone(c.others.unseen)
	c.others.mu.Unlock()
	ends := make(map[uint32]mtm.LSN, len(unseen))
	for database, s := range unseen {
		ends[database] = s.to
	}
	return ends
}

// Seen records that the database with the given OID, which is not the main one, has nothing more to decode up to lsn. The node's permanent slot then
// need no longer retain the earlier WAL for that database.
func (c *Capture) Seen(database uint32, lsn mtm.LSN) {
	c.others.mu.Lock()
	defer c.others.mu.Unlock()
	if s := c.others.unseen[database]; s.to > lsn {
		c.others.unseen[database] = span{max(s.from, lsn), s.to}
	} else {
		delete(c.others.unseen, database)
	}
}
