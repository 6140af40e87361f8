package locks

import (
	"cmp"
	"maps"
	"slices"

	"mtm/internal/mtm"
)

// MaxClaims bounds the claims of one node, so that a full report fits in a message. An advisory lock counts as one, and a table lock as one more for
// each claimBytes of the table's name. Row locks are counted in the same way, against a separate limit of the same size.
const MaxClaims = 1 << 15

// claimBytes is the maximum encoded size of one lock claim in a message, without the table's name.
const claimBytes = 48

type claimState uint8

const (
	// A deferred claim is not reported until the session's earlier lock on the same key is released.
	deferred claimState = iota
	// A waiting claim has been reported to the master, which has not answered yet.
	waiting
	held // A held claim has been granted by the master.
	// The session has released the lock, but the node keeps it until the session's commits are visible on all members, for the next holder (K5).
	releasing
)

// claim is a lock that a session of this node has requested or holds.
type claim struct {
	Request
	state claimState
	after mtm.GID // after is the session's last transaction before it released the lock. The lock is kept until that has ended on all members.
}

func (c *claim) granted() bool { return c.state == held || c.state == releasing }

func (c *claim) encode() mtm.LockClaim {
	return mtm.LockClaim{Ticket: c.Ticket, PID: c.PID, Key: c.Key, Mode: c.Mode, Try: c.Try, Held: c.granted()}
}

func sizeOf(key mtm.LockKey) int { return claimBytes + len(key.Table.Schema) + len(key.Table.Name) }

// room returns which of two size limits a lock on key counts against: 1 for rows, 0 for all others. The limits are separate so that many row
// locks cannot keep a session from taking an advisory lock.
func room(key mtm.LockKey) int {
	if key.Row != 0 && key.Mark() == 0 {
		return 1
	}
	return 0
}

// claims holds this node's claims, indexed by ticket and by session.
type claims struct {
	byTicket  map[mtm.LockTicket]*claim
	bySession map[uint32]map[mtm.LockKey][]*claim
	newest    mtm.LockTicket
	// bytes is the size that the claims take in a report: [1] for row locks, [0] for all others. Each has its own limit.
	bytes [2]int
	// releasing lists the locks that sessions have released, in that order, but that the node keeps until all members have finished
	// those sessions' transactions.
	releasing []*claim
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

// on lists the claims of session pid on key. The list is a copy, so the caller may add and remove claims while it reads it.
func (s *claims) on(pid uint32, key mtm.LockKey) []*claim { return slices.Clone(s.bySession[pid][key]) }

// of lists the claims of session pid, sorted by ticket so that the state machine is deterministic.
func (s *claims) of(pid uint32) []*claim {
	list := slices.Concat(slices.Collect(maps.Values(s.bySession[pid]))...)
	slices.SortFunc(list, byTicket)
	return list
}

func (s *claims) all() []*claim { return slices.SortedFunc(maps.Values(s.byTicket), byTicket) }

func byTicket(a, b *claim) int { return cmp.Compare(a.Ticket, b.Ticket) }

// isReleasing reports whether the session has released a lock on key that the node still keeps until all members finish its transaction.
func (s *claims) isReleasing(pid uint32, key mtm.LockKey) bool {
	return slices.ContainsFunc(s.bySession[pid][key], func(c *claim) bool { return c.state == releasing })
}

// waitsSince reports whether the claim with this ticket, or an earlier one, still waits for the master's answer.
func (s *claims) waitsSince(ticket mtm.LockTicket) bool {
	for _, c := range s.byTicket {
		if c.state == waiting && c.Ticket <= ticket {
			return true
		}
	}
	return false
}
