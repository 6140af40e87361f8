package locks

import (
	"cmp"
	"maps"
	"slices"

	"mtm"
)

// MaxClaims bounds the advisory locks that the sessions of one node hold or wait for, so that a full report fits in a message. A table
// lock counts as one more for each claimBytes of its name. Rows count likewise, and have as much room again.
const MaxClaims = 1 << 15

// claimBytes is at most what a claim takes in a message, apart from a table's name.
const claimBytes = 48

type claimState uint8

const (
	deferred  claimState = iota // not reported until the session's earlier lock on the key is released
	waiting                     // reported, and not answered
	held                        // granted
	releasing                   // given up, and held for the cluster until its transaction is finished (K5)
)

// claim is a Request of this node, until it is dropped.
type claim struct {
	Request
	state claimState
	after mtm.GID // while releasing
}

func (c *claim) granted() bool { return c.state == held || c.state == releasing }

func (c *claim) encode() mtm.LockClaim {
	return mtm.LockClaim{Ticket: c.Ticket, PID: c.PID, Key: c.Key, Mode: c.Mode, Try: c.Try, Held: c.granted()}
}

func sizeOf(key mtm.LockKey) int { return claimBytes + len(key.Table.Schema) + len(key.Table.Name) }

// room is which bound a key counts against: many rows must not keep a session from an advisory lock.
func room(key mtm.LockKey) int {
	if key.Row != 0 {
		return 1
	}
	return 0
}

// claims indexes the claims of this node.
type claims struct {
	byTicket  map[mtm.LockTicket]*claim
	bySession map[uint32]map[mtm.LockKey][]*claim
	newest    mtm.LockTicket
	bytes     [2]int   // by room
	releasing []*claim // in the order of their release
}

func newClaims() claims {
	return claims{byTicket: map[mtm.LockTicket]*claim{}, bySession: map[uint32]map[mtm.LockKey][]*claim{}}
}

func (s *claims) hasRoom(key mtm.LockKey) bool {
	return s.bytes[room(key)]+sizeOf(key) <= MaxClaims*claimBytes
}

func (s *claims) add(c *claim) {
	if s.bySession[c.PID] == nil {
		s.bySession[c.PID] = map[mtm.LockKey][]*claim{}
	}
	s.bySession[c.PID][c.Key] = append(s.bySession[c.PID][c.Key], c)
	s.byTicket[c.Ticket] = c
	s.newest = max(s.newest, c.Ticket)
	s.bytes[room(c.Key)] += sizeOf(c.Key)
}

func (s *claims) remove(c *claim) {
	keys := s.bySession[c.PID]
	if keys[c.Key] = slices.DeleteFunc(keys[c.Key], func(d *claim) bool { return d == c }); len(keys[c.Key]) == 0 {
		delete(keys, c.Key)
	}
	if len(keys) == 0 {
		delete(s.bySession, c.PID)
	}
	delete(s.byTicket, c.Ticket)
	s.bytes[room(c.Key)] -= sizeOf(c.Key)
}

// on lists a session's claims on a key. The caller may add and remove claims while it reads the list.
func (s *claims) on(pid uint32, key mtm.LockKey) []*claim { return slices.Clone(s.bySession[pid][key]) }

// of lists a session's claims, and all those of the node, by ticket, so that a run can be repeated.
func (s *claims) of(pid uint32) []*claim {
	list := slices.Concat(slices.Collect(maps.Values(s.bySession[pid]))...)
	slices.SortFunc(list, byTicket)
	return list
}

func (s *claims) all() []*claim { return slices.SortedFunc(maps.Values(s.byTicket), byTicket) }

func byTicket(a, b *claim) int { return cmp.Compare(a.Ticket, b.Ticket) }

// isReleasing reports whether the session's earlier lock on key is still held for the cluster.
func (s *claims) isReleasing(pid uint32, key mtm.LockKey) bool {
	return slices.ContainsFunc(s.bySession[pid][key], func(c *claim) bool { return c.state == releasing })
}

// waitsSince reports whether a claim with that ticket or an earlier one has no answer yet.
func (s *claims) waitsSince(ticket mtm.LockTicket) bool {
	for _, c := range s.byTicket {
		if c.state == waiting && c.Ticket <= ticket {
			return true
		}
	}
	return false
}
