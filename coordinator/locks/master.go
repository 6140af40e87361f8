package locks

import (
	"maps"
	"slices"

	"mtm"
)

// master is the state of the lock master, the one node that grants cluster-wide locks during a generation. It knows only the locks and requests that
// the members report to it.
type master struct {
	m        *Manager
	members  [mtm.MaxNodes + 1]reporter
	reported mtm.NodeSet
	queues   map[mtm.LockKey]queue
	// tries are the try-lock requests that conflict with another session's lock. Each is denied only after the holders' nodes have confirmed their
	// locks to this lock master, since a release may still be on its way here (rule K6 in doc.go).
	tries  []*entry
	probes uint64

	// touched lists the lock keys for which the member's report that is being processed has added or removed a request. Their queues are then
	// checked for requests that can be granted.
	touched []mtm.LockKey
	// replies collects, by node, the grants and denials that result from one member's message of lock requests and releases. They are sent together.
	replies [mtm.MaxNodes + 1]*mtm.LockReply
}

// reporter is the lock master's record of one member: the locks that its sessions hold or wait for, and the number of its latest report.
type reporter struct {
	incarnation uint64
	seq         uint64
	probe       uint64
	entries     map[mtm.LockTicket]*entry
}

func newMaster(m *Manager) *master { return &master{m: m, queues: map[mtm.LockKey]queue{}} }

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
	s.sendReplies()
}

// open reports whether the lock master may grant locks. It must first have from every member the full list of the locks that its sessions hold, or
// it might grant a lock that is already held (rule K1 in doc.go).
func (s *master) open() bool {
	return s.reported.Contains(s.m.gen.Members) || s.m.cfg.Plant.GrantsEarly
}

// take adds a lock or request that member from has reported to the lock master's queue for its key. If the lock is already granted and the member
// does not know that, take repeats the grant.
func (s *master) take(from mtm.NodeID, c mtm.LockClaim) {
	if e := s.members[from].entries[c.Ticket]; e != nil {
		if e.Held && !c.Held {
			s.tellGranted(e)
		}
		return
	}
	e := &entry{LockClaim: c, node: from}
	s.members[from].entries[c.Ticket] = e
	s.queues[c.Key] = append(s.queues[c.Key], e)
	s.touched = append(s.touched, c.Key)
}

func (s *master) remove(e *entry) {
	delete(s.members[e.node].entries, e.Ticket)
	if s.queues[e.Key] = slices.DeleteFunc(s.queues[e.Key], func(o *entry) bool { return o == e }); len(s.queues[e.Key]) == 0 {
		delete(s.queues, e.Key)
	}
	s.touched = append(s.touched, e.Key)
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

// entriesOf lists the locks that the sessions of member id hold or wait for, in request order, so that the state machine is deterministic.
func (s *master) entriesOf(id mtm.NodeID) (list []*entry) {
	entries := s.members[id].entries
	for _, ticket := range slices.Sorted(maps.Keys(entries)) {
		list = append(list, entries[ticket])
	}
	return list
}

// keys lists the lock keys for which a session of any member has a request that is not granted yet.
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

// grant grants the lock requests that nothing blocks any more, on the keys whose queues have changed. A blocked try-lock is not denied at once, since
// the holder's release may still be on its way here: grant asks the holders' nodes to confirm their locks, and denies the request once they have.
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
	}
	s.tries = slices.DeleteFunc(s.tries, s.endTry)
	s.touched = nil // Removing a denied try-lock unblocks no request, since none queues behind a try-lock.
}

// probe asks the nodes that block the try-lock e to report again, in case they have released the lock (K6). It skips the node of e, which has
// just reported, and the master, whose own reports arrive at once.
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

// unanswered returns the nodes that have yet to confirm that they still hold the locks that block the try-lock e. The denial of e waits for them,
// since a release may be on its way.
func (s *master) unanswered(e *entry) (nodes mtm.NodeSet) {
	for _, id := range e.probed.IDs() {
		if s.members[id].probe < e.probe {
			nodes = nodes.With(id)
		}
	}
	return nodes
}

// endTry denies the blocked try-lock e once the blocking nodes have confirmed that they still hold their locks, so that no release is on its way. It
// returns false while e still waits for such a confirmation.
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
			s.replies[id] = nil
			s.m.send(mtm.NodeID(id), *r)
		}
	}
}

// poll asks member id to send the lock master a full list of the locks that its sessions hold or wait for.
func (s *master) poll(id mtm.NodeID) {
	r := s.replyTo(id)
	r.Poll, r.Probe = true, s.probes
	s.sendReplies()
}

// repeat asks again for the list of locks of each member whose answer is missing. Either it has sent no list yet, so that nothing can be granted; or
// its lock blocks a try-lock, which is not denied while a release may be on its way.
func (s *master) repeat() {
	late := s.m.gen.Members.Minus(s.reported)
	for _, e := range s.tries {
		late = late.Union(s.unanswered(e))
	}
	for _, id := range late.IDs() {
		s.poll(id)
	}
}
