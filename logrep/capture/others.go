package capture

import (
	"maps"
	"sync"
	"sync/atomic"

	"mtm"
)

// Only the home database has a slot that lasts. A follower captures another database from a temporary copy of that slot, and runs only
// while it is needed. So the home's slot is confirmed no further than any follower may have to start:
//
//   - than a running one has confirmed;
//   - than the first transaction in another database that none has decoded.
//
// No capture confirms further than it has searched the log.

// others is what the capture of the home database knows of the rest. It implements wal.Others.
type others struct {
	home     *Capture
	passedAt atomic.Uint64 // see searched; only the reader of the stream changes it

	mu        sync.Mutex      // before the mu of any Capture
	began     mtm.LSN         // Capture.began
	confirmed mtm.LSN         // of the home's slot
	unseen    map[uint32]span // by the database's OID
	running   map[*Capture]int
}

// span reaches from the start of one record to the end of the same or a later one.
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

// start is where the WAL ended as this process began; 0: not known yet.
func (o *others) start() mtm.LSN {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.began
}

// opened takes the position at which the home's slot was confirmed when a stream began.
func (o *others) opened(began, confirmed mtm.LSN) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.began, o.confirmed = began, max(o.confirmed, confirmed)
	o.passed(confirmed)
}

func (o *others) passed(at mtm.LSN) { o.passedAt.Store(uint64(max(o.searched(), at))) }

// searched is up to where all that only the log tells has been dealt with.
func (o *others) searched() mtm.LSN { return mtm.LSN(o.passedAt.Load()) }

// confirm is how much of what the home could confirm it does.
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

// hold keeps the home's slot where follower can start from it.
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

// Unseen gives the other databases, by OID, in which a transaction may have to be decoded, and where the last one ends. The slot keeps
// the WAL until Seen.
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

// Seen says that nothing of a database needs decoding up to lsn.
func (c *Capture) Seen(database uint32, lsn mtm.LSN) {
	c.others.mu.Lock()
	defer c.others.mu.Unlock()
	if s := c.others.unseen[database]; s.to > lsn {
		c.others.unseen[database] = span{max(s.from, lsn), s.to}
	} else {
		delete(c.others.unseen, database)
	}
}
