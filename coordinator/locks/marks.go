package locks

import (
	"cmp"
	"maps"
	"slices"

	"mtm/internal/mtm"
)

// This file spreads the marks of package turns. A mark conflicts with nothing, so its node grants it by itself. The master sums up all marks, and
// puts that list into every reply. A node therefore knows, by the time that it is granted a turn, each mark that was taken before the turn's release.

// MaxMarks bounds the list. If there are more, each kind of mark is listed once for every table of its database.
const MaxMarks = 128

// marks is the master's list.
type marks struct {
	keys    map[mtm.LockKey]bool // those of the queues that are marks
	changed bool
	taken   uint64 // counts the claims
	list    []mtm.Mark
	seq     uint64
}

// noteMark follows the arrival or the removal of e.
func (s *master) noteMark(e *entry, arrived bool) {
	if e.Key.Mark() == 0 {
		return
	}
	k := &s.marks
	if k.changed = true; arrived {
		k.taken++
		k.keys[e.Key], e.serial = true, k.taken
	} else if len(s.queues[e.Key]) == 0 {
		delete(k.keys, e.Key)
	}
}

// publishMarks has all members told of a changed list, once it is complete.
func (s *master) publishMarks() {
	k := &s.marks
	if !k.changed || !s.open() {
		return
	}
	sums := map[mtm.LockKey]mtm.Mark{}
	for key := range k.keys {
		listed := key
		if len(k.keys) > MaxMarks {
			listed.Table.Name = mtm.EveryTable
		}
		for _, e := range s.queues[key] {
			sums[listed] = withClaim(sums[listed], listed, e)
		}
	}
	k.changed, k.seq = false, k.seq+1
	k.list = slices.SortedFunc(maps.Values(sums), func(a, b mtm.Mark) int { return cmp.Compare(a.Newest, b.Newest) })
	for _, id := range s.reported.IDs() {
		s.replyTo(id)
	}
}

func withClaim(sum mtm.Mark, key mtm.LockKey, e *entry) mtm.Mark {
	if sum.Nodes == 0 {
		sum = mtm.Mark{Database: key.Database, Table: key.Table.Name, Kind: key.Mark(), PID: e.PID}
	} else if sum.PID != e.PID || !sum.Nodes.Has(e.node) {
		sum.PID = 0
	}
	sum.Nodes, sum.Newest = sum.Nodes.With(e.node), max(sum.Newest, e.serial)
	return sum
}

// takeMarks adopts the list of a reply, unless a later one has overtaken it. A new master's empty list counts only with a grant, which shows
// that all members have reported.
func (m *Manager) takeMarks(r mtm.LockReply) {
	if r.MarksSeq < m.link.marksSeq || r.MarksSeq == 0 && len(r.Granted) == 0 {
		return
	}
	if m.link.marksSeq = r.MarksSeq; !slices.Equal(m.marks, r.Marks) {
		m.marks = r.Marks
		m.ready.Marks, m.ready.NewMarks = r.Marks, true
	}
}
