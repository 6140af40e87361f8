package locks

import (
	"maps"
	"slices"

	"mtm/coordinator/turns"
	"mtm/internal/mtm"
)

// master is the master's state during one generation. It knows only the claims that the members report.
type master struct {
	m        *Manager
	members  [mtm.MaxNodes + 1]reporter
	reported mtm.NodeSet
	queues   map[mtm.LockKey]queue
	// tries are the blocked tries, which are denied only after their probes are answered (K6).
	tries  []*entry
	probes uint64
	marks  marks

	// touched lists the keys on which the report that is being processed has added or removed a claim. Their queues are then checked for claims that
	// can be granted.
	touched []mtm.LockKey
	// replies collects, by node, the grants and denials that result from one report. They are sent together.
	replies [mtm.MaxNodes + 1]*mtm.LockReply
}

// reporter is the master's record of one member: its claims, and the number of its latest report.
type reporter struct {
	incarnation uint64
	seq         uint64
	probe       uint64
	entries     map[mtm.LockTicket]*entry
}

func newMaster(m *Manager) *master {
	return &master{m: m, queues: map[mtm.LockKey]queue{}, marks: marks{keys: map[mtm.LockKey]bool{}}}
}

func (s *master) onReport(from mtm.NodeID, r mtm.LockReport) {
	p := &s.members[from]
	same := r.Epoch.Member == p.incarnation
	switch {
	case r.Epoch.Member < p.incarnation || same && r.Seq <= p.seq:
		return
	case r.Epoch.Master != s.m.cfg.Incarnation, !r.Full && (!same || r.Seq != p.seq+1):
		s.poll(from)
		return
	}
	wasOpen := s.open()
	if !same {
		s.dropExcept(from, nil)
		*p = reporter{incarnation: r.Epoch.Member, entries: map[mtm.LockTicket]*entry{}}
	}
	s.reported, p.seq, p.probe = s.reported.With(from), r.Seq, max(p.probe, r.Probe)
	s.replyTo(from)
	if r.Full {
		s.dropExcept(from, r.Claims)
	}
	for _, ticket := range r.Dropped {
		if e := p.entries[ticket]; e != nil {
			s.remove(e)
		}
	}
	for _, c := range r.Claims {
		s.take(from, c)
	}
	if !wasOpen && s.open() {
		s.touched = s.keys()
	}
	s.grant()
	s.publishMarks()
	s.sendReplies()
}

// open reports whether the master may grant locks. It must first have every member's full report, or it might grant a lock that is already held (K1).
func (s *master) open() bool {
	return s.reported.Contains(s.m.gen.Members) || s.m.cfg.Plant.GrantsEarly
}

// take adds a claim that member from has reported to the queue for its key. If the claim is already granted and the member does not know that, take
// repeats the grant.
func (s *master) take(from mtm.NodeID, c mtm.LockClaim) {
	if e := s.members[from].entries[c.Ticket]; e != nil {
		if e.Held && !c.Held {
			s.tellGranted(e)
		}
		if !c.Held && turns.IsKey(c.Key) {
			s.recallAgain(c.Key)
		}
		return
	}
	e := &entry{LockClaim: c, node: from}
	s.members[from].entries[c.Ticket] = e
	s.queues[c.Key] = append(s.queues[c.Key], e)
	s.touched = append(s.touched, c.Key)
	s.noteMark(e, true)
}

func (s *master) remove(e *entry) {
	delete(s.members[e.node].entries, e.Ticket)
	if s.queues[e.Key] = slices.DeleteFunc(s.queues[e.Key], func(o *entry) bool { return o == e }); len(s.queues[e.Key]) == 0 {
		delete(s.queues, e.Key)
	}
	s.touched = append(s.touched, e.Key)
	s.noteMark(e, false)
}

func (s *master) dropExcept(id mtm.NodeID, keep []mtm.LockClaim) {
	kept := make(map[mtm.LockTicket]bool, len(keep))
	for _, c := range keep {
		kept[c.Ticket] = true
	}
	for _, e := range s.entriesOf(id) {
		if !kept[e.Ticket] {
			s.remove(e)
		}
	}
}

// entriesOf lists the claims of member id, sorted by ticket so that the state machine is deterministic.
func (s *master) entriesOf(id mtm.NodeID) (list []*entry) {
	entries := s.members[id].entries
	for _, ticket := range slices.Sorted(maps.Keys(entries)) {
		list = append(list, entries[ticket])
	}
	return list
}

// keys lists the keys on which any member has a claim that is not granted yet.
func (s *master) keys() (keys []mtm.LockKey) {
	for _, id := range s.reported.IDs() {
		for _, e := range s.entriesOf(id) {
			if !e.Held {
				keys = append(keys, e.Key)
			}
		}
	}
	return keys
}

// grant grants the claims that nothing blocks any more, on the touched keys. For a blocked try it starts a probe, and it denies the try once that is
// answered (K6).
func (s *master) grant() {
	touched := s.touched
	if s.touched = nil; !s.open() {
		return
	}
	seen := map[mtm.LockKey]bool{}
	for _, key := range touched {
		if seen[key] {
			continue
		}
		seen[key] = true
		q := s.queues[key]
		for _, e := range q {
			switch {
			case e.Held:
			case !q.blocked(e):
				e.Held = true
				s.tellGranted(e)
			case e.Try && e.probe == 0:
				s.probe(q, e)
			}
		}
		if turns.IsKey(key) {
			s.recall(q)
		}
	}
	s.tries = slices.DeleteFunc(s.tries, s.endTry)
	s.touched = nil // Removing a denied try unblocks no claim, since none queues behind a try.
}

// recall tells the holders of a turn that a request waits for it (T3 of package turns).
func (s *master) recall(q queue) {
	if !slices.ContainsFunc(q, func(e *entry) bool { return !e.Held }) {
		return
	}
	for _, e := range q {
		if e.Held && !e.recalled {
			r := s.replyTo(e.node)
			e.recalled, r.Denied = true, append(r.Denied, e.Ticket)
		}
	}
}

// recallAgain follows a repeated request for a turn: the recall may be lost, or have come before its grant.
func (s *master) recallAgain(key mtm.LockKey) {
	for _, e := range s.queues[key] {
		e.recalled = false
	}
	s.touched = append(s.touched, key)
}

// probe asks the nodes that block the try e to report again (K6). It skips the node of e, which has just reported, and the master, whose own reports
// arrive at once.
func (s *master) probe(q queue, e *entry) {
	s.probes++
	e.probe = s.probes
	for o := range q.blockers(e) {
		e.probed = e.probed.With(o.node)
	}
	e.probed = e.probed.Without(e.node).Without(s.m.cfg.ID)
	for _, id := range e.probed.IDs() {
		s.replyTo(id).Probe = e.probe
	}
	s.tries = append(s.tries, e)
}

// unanswered returns the nodes that have yet to answer the probe for the try e.
func (s *master) unanswered(e *entry) (nodes mtm.NodeSet) {
	for _, id := range e.probed.IDs() {
		if s.members[id].probe < e.probe {
			nodes = nodes.With(id)
		}
	}
	return nodes
}

// endTry denies the blocked try e once all probed nodes have answered. It returns false while e still waits for an answer.
func (s *master) endTry(e *entry) bool {
	if e.Held || s.members[e.node].entries[e.Ticket] != e {
		return true
	}
	if s.unanswered(e) != 0 {
		return false
	}
	s.remove(e)
	r := s.replyTo(e.node)
	r.Denied = append(r.Denied, e.Ticket)
	return true
}

func (s *master) tellGranted(e *entry) {
	r := s.replyTo(e.node)
	r.Granted = append(r.Granted, e.Ticket)
}

func (s *master) replyTo(id mtm.NodeID) *mtm.LockReply {
	if s.replies[id] == nil {
		p := &s.members[id]
		s.replies[id] = &mtm.LockReply{Epoch: mtm.LockEpoch{Gen: s.m.gen.Num, Master: s.m.cfg.Incarnation, Member: p.incarnation}, Seq: p.seq}
	}
	return s.replies[id]
}

func (s *master) sendReplies() {
	for id, r := range s.replies {
		if r != nil {
			s.replies[id], r.Marks, r.MarksSeq = nil, s.marks.list, s.marks.seq
			s.m.send(mtm.NodeID(id), *r)
		}
	}
}

// poll asks member id for a full report.
func (s *master) poll(id mtm.NodeID) {
	r := s.replyTo(id)
	r.Poll, r.Probe = true, s.probes
	s.sendReplies()
}

// repeat polls each member whose answer is missing: either it has not reported yet, so that nothing can be granted, or it has not answered a probe,
// so that a try cannot be denied.
func (s *master) repeat() {
	late := s.m.gen.Members.Minus(s.reported)
	for _, e := range s.tries {
		late = late.Union(s.unanswered(e))
	}
	for _, id := range late.IDs() {
		s.poll(id)
	}
}
