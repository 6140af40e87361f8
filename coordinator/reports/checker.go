package reports

import (
	"slices"

	"mtm/internal/mtm"
)

// Time counts the events of one Checker.
type Time uint64

// kept bounds each of a Checker's lists. Older entries are merged, which can only cause more failures.
const kept = 1024

// anyTable stands for all tables.
var anyTable = []mtm.TableName{{}}

// writer is a SERIALIZABLE transaction that has not ended on this node.
type writer struct {
	arrived Time
	local   bool
	known   bool // its tables are
	access  mtm.Access
	claim   *Claim

	decided Time // when this node began to commit it, or 0
	inverts bool // a writer that it may precede may be visible
}

// span is one or more committed writers of a node.
type span struct {
	first   mtm.GID // with the lowest number
	last    uint64  // the highest number
	writes  []mtm.TableName
	decided Time   // the earliest
	mark    uint64 // the latest at which one has become visible; only for local ones
}

// late is an inversion that was learned of after it had begun.
type late struct{ began, learned Time }

// Checker follows the writers on one node. The zero value is ready. It is not safe for concurrent use. A mark is one of package certify.
type Checker struct {
	now      Time
	writers  map[mtm.GID]*writer
	spans    map[mtm.NodeID][]span
	lates    []late
	lastMark uint64 // at which an inversion has last ended
	// reported is the latest snapshot of a report that has passed. Its zero value stands for the reports before the process began.
	reported Time
}

func (c *Checker) tick() Time {
	c.now++
	return c.now
}

// Arrive notes another node's writer whose tables are not known yet. It may be called again.
func (c *Checker) Arrive(gid mtm.GID) { c.writer(gid, false) }

func (c *Checker) writer(gid mtm.GID, local bool) *writer {
	if c.writers == nil {
		c.writers, c.spans = map[mtm.GID]*writer{}, map[mtm.NodeID][]span{}
	}
	if c.writers[gid] == nil {
		c.writers[gid] = &writer{arrived: c.tick(), local: local}
	}
	return c.writers[gid]
}

// Inherit notes a transaction that was prepared before the process began.
func (c *Checker) Inherit(gid mtm.GID) { c.writer(gid, false).inverts = true }

// Register notes a writer of this node that is prepared.
func (c *Checker) Register(gid mtm.GID, access mtm.Access) {
	w := c.writer(gid, true)
	w.known, w.access = true, access
}

// Admit notes the tables of another node's writer. If it returns false, this node must refuse the writer.
func (c *Checker) Admit(gid mtm.GID, access mtm.Access, claim *Claim) bool {
	w := c.writer(gid, false)
	w.known, w.access, w.claim = true, access, claim
	spans := c.spans[gid.Origin]
	if claim.Outdated(gid) || claim != nil && claim.From.Seq < c.knownFrom(gid) {
		return false
	}
	at := slices.IndexFunc(spans, func(s span) bool { return claim.covers(s) && meet(access.Reads, s.writes) })
	switch {
	case at < 0:
	case spans[at].decided <= c.reported:
		return false
	default:
		w.inverts = true
		c.lates = thinned(append(c.lates, late{spans[at].decided, c.tick()}), func(a, b late) late { return late{min(a.began, b.began), b.learned} })
	}
	return true
}

// knownFrom is the lowest number that this process has seen among the writers of the node of gid. Earlier ones may have been in reports.
func (c *Checker) knownFrom(gid mtm.GID) uint64 {
	from := gid.Seq
	for _, s := range c.spans[gid.Origin] {
		from = min(from, s.first.Seq)
	}
	for other := range c.writers {
		if other.Origin == gid.Origin {
			from = min(from, other.Seq)
		}
	}
	return from
}

// Decided must precede this node's commit or rollback of gid. It ignores a transaction that is no writer.
func (c *Checker) Decided(gid mtm.GID, commit bool) {
	t := c.writers[gid]
	switch {
	case t == nil || t.decided != 0:
		return
	case !commit:
		delete(c.writers, gid)
		return
	case !t.known:
		t.access = mtm.Access{Reads: anyTable, Writes: anyTable}
	}
	t.decided = c.tick()
	s := span{first: gid, last: gid.Seq, writes: t.access.Writes, decided: t.decided}
	if t.local { // PostgreSQL checks it against this node's reports, and what it has seen is visible here
		return
	}
	c.add(s)
	for other, u := range c.writers {
		sameNode := other.Origin == gid.Origin
		switch earlier := u.arrived < t.arrived; {
		case u == t:
		case !u.known:
			u.inverts = u.inverts || earlier || sameNode
		case (earlier || sameNode && u.claim.covers(s)) && meet(u.access.Reads, s.writes), earlier && meet(u.access.Writes, t.access.Reads):
			u.inverts = true
		}
	}
}

func (c *Checker) add(s span) {
	c.spans[s.first.Origin] = thinned(append(c.spans[s.first.Origin], s), func(a, b span) span {
		if b.first.Seq < a.first.Seq {
			a.first = b.first
		}
		return span{a.first, max(a.last, b.last), anyTable, a.decided, max(a.mark, b.mark)}
	})
}

// Finished follows this node's commit of gid. A snapshot from mark on has it.
func (c *Checker) Finished(gid mtm.GID, mark uint64) {
	w := c.writers[gid]
	if w == nil || w.decided == 0 {
		return
	}
	if delete(c.writers, gid); w.inverts {
		c.lastMark = mark
	}
	if w.local {
		c.add(span{first: gid, last: gid.Seq, decided: w.decided, mark: mark})
	}
}

// Renamed notes that tables may have other names from now on.
func (c *Checker) Renamed() {
	for _, spans := range c.spans {
		for i := range spans {
			spans[i].writes = anyTable
		}
	}
	for _, w := range c.writers {
		w.access = mtm.Access{Reads: anyTable, Writes: anyTable}
	}
}

// Concurrent returns the first writer of node self that a snapshot from mark since on may lack. ok is false if there is none.
func (c *Checker) Concurrent(self mtm.NodeID, since uint64) (first mtm.GID, ok bool) {
	note := func(gid mtm.GID) {
		if !ok || gid.Seq < first.Seq {
			first, ok = gid, true
		}
	}
	for _, s := range slices.Backward(c.spans[self]) {
		if s.mark <= since {
			break
		}
		note(s.first)
	}
	for gid := range c.writers {
		if gid.Origin == self {
			note(gid)
		}
	}
	return first, ok
}

// Snapshot checks a snapshot that was taken between mark since and now. If it passes, and its transaction writes nothing, Report must follow.
func (c *Checker) Snapshot(since uint64) (at Time, ok bool) {
	for _, w := range c.writers {
		if w.inverts {
			return 0, false
		}
	}
	return c.now, c.lastMark <= since
}

// Report checks again a snapshot that has passed. From then on it holds, and writers are refused in its place.
func (c *Checker) Report(at Time) bool {
	if slices.ContainsFunc(c.lates, func(l late) bool { return l.began <= at && at < l.learned }) {
		return false
	}
	c.reported = max(c.reported, at)
	return true
}

func meet(a, b []mtm.TableName) bool {
	return len(b) > 0 && slices.ContainsFunc(a, func(t mtm.TableName) bool {
		return t == anyTable[0] || slices.Contains(b, t) || slices.Contains(b, anyTable[0])
	})
}

// thinned merges pairs in the older half of a list that is too long.
func thinned[T any](list []T, merge func(older, newer T) T) []T {
	if len(list) < kept {
		return list
	}
	for i := range kept / 4 {
		list[i] = merge(list[2*i], list[2*i+1])
	}
	return slices.Delete(list, kept/4, kept/2)
}
