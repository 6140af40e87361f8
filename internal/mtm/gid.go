package mtm

import (
	"cmp"
	"fmt"
	"math/bits"
	"slices"
	"strconv"
	"strings"
)

// GIDPrefix starts the name of every prepared transaction that belongs to mtm. Users may not use it (22023).
const GIDPrefix = "mtm-"

// GID names one distributed transaction: "mtm-<origin>-<generation>-<sequence>". The sequence is dense per origin
// and never used twice, so (Origin, Seq) alone is unique.
type GID struct {
	Origin NodeID
	Gen    uint64
	Seq    uint64
}

// IsZero reports whether g names nothing.
func (g GID) IsZero() bool { return g == GID{} }

// String is the name that PostgreSQL sees in PREPARE TRANSACTION.
func (g GID) String() string {
	b := append(make([]byte, 0, 64), GIDPrefix...) // not by fmt: each commit needs it a dozen times
	b = append(strconv.AppendUint(b, uint64(g.Origin), 10), '-')
	b = append(strconv.AppendUint(b, uint64(g.Gen), 10), '-')
	return string(strconv.AppendUint(b, g.Seq, 10))
}

// SQL is a complete statement about g: verb is PREPARE TRANSACTION, COMMIT PREPARED or ROLLBACK PREPARED.
// A GID holds only digits, dashes and letters, so quoting it is safe.
func (g GID) SQL(verb string) string { return verb + " '" + g.String() + "'" }

// userSuffix ends the name of what a user prepared.
const userSuffix = "-user"

// UserName is the name under which PostgreSQL holds a transaction that a user prepared, by a name of his own. g is the
// transaction that tells all nodes of it.
func (g GID) UserName() string { return g.String() + userSuffix }

// ParseUserName reads what UserName wrote.
func ParseUserName(text string) (g GID, ok bool) {
	name, found := strings.CutSuffix(text, userSuffix)
	if !found {
		return GID{}, false
	}
	return ParseGID(name)
}

// Less orders transactions of one origin by age, and of several by origin.
func (g GID) Less(h GID) bool {
	if g.Origin != h.Origin {
		return g.Origin < h.Origin
	}
	return g.Seq < h.Seq
}

// ParseGID reads what String wrote. ok is false for any other text, a user's own gid among them.
func ParseGID(text string) (g GID, ok bool) {
	rest, found := strings.CutPrefix(text, GIDPrefix)
	if !found {
		return GID{}, false
	}
	parts := strings.Split(rest, "-")
	if len(parts) != 3 {
		return GID{}, false
	}
	origin, err1 := strconv.ParseUint(parts[0], 10, 8)
	gen, err2 := strconv.ParseUint(parts[1], 10, 64)
	seq, err3 := strconv.ParseUint(parts[2], 10, 64)
	g = GID{Origin: NodeID(origin), Gen: gen, Seq: seq}
	if err1 != nil || err2 != nil || err3 != nil || !g.Origin.Valid() || g.String() != text {
		return GID{}, false
	}
	return g, true
}

// Ended is a COMMIT PREPARED or ROLLBACK PREPARED of one of mtm's names in a node's PostgreSQL, whoever ran it.
type Ended struct {
	GID    GID
	User   bool // it is of the user's transaction that GID announces: see GID.UserName
	Commit bool
	LSN    LSN // where its record ends

	Elsewhere bool `json:",omitempty"` // it is not of the home database. Those of each kind are told in the order of LSN
}

// ParseEnded describes the end of the transaction that was prepared as name. false: that is not one of mtm's names.
func ParseEnded(name string, commit bool, lsn LSN) (Ended, bool) {
	gid, user := ParseUserName(name)
	ours := user
	if !user {
		gid, ours = ParseGID(name)
	}
	return Ended{GID: gid, User: user, Commit: commit, LSN: lsn}, ours
}

// Name is what the transaction was prepared as.
func (e Ended) Name() string {
	if e.User {
		return e.GID.UserName()
	}
	return e.GID.String()
}

// Parts names the clients' transactions that a group commits as one. They have the group's origin, and one generation, and their
// sequence numbers lie within MaxParts of each other. The zero value is no group.
type Parts struct {
	First uint64 // the lowest sequence number
	Mask  uint64 // bit i stands for First+i
	Gen   uint64 // theirs, if it is not the group's; else 0
}

// MaxParts bounds a group.
const MaxParts = 64

// IsZero reports whether p names nothing.
func (p Parts) IsZero() bool { return p.Mask == 0 }

// Len is the number of parts.
func (p Parts) Len() int { return bits.OnesCount64(p.Mask) }

// Has reports whether the sequence number is one of p.
func (p Parts) Has(seq uint64) bool { return seq >= p.First && p.Mask>>(seq-p.First)&1 == 1 }

// Names reports whether gid is a part of group.
func (p Parts) Names(group, gid GID) bool {
	return gid.Origin == group.Origin && gid.Gen == cmp.Or(p.Gen, group.Gen) && p.Has(gid.Seq)
}

// Of lists the parts of group, ascending.
func (p Parts) Of(group GID) []GID {
	if p.IsZero() {
		return nil
	}
	gids := make([]GID, 0, p.Len())
	for mask := p.Mask; mask != 0; mask &= mask - 1 {
		gids = append(gids, GID{Origin: group.Origin, Gen: cmp.Or(p.Gen, group.Gen), Seq: p.First + uint64(bits.TrailingZeros64(mask))})
	}
	return gids
}

// Ballot orders the attempts to decide one transaction (Lamport, Paxos Made Simple, 2001). Ballot {0, origin} is the
// coordinator's own and carries only commit, or the abort of what was offered (Offer); resolvers use N > 0.
type Ballot struct {
	N    uint64
	Node NodeID
}

// Less orders ballots by number, then node.
func (b Ballot) Less(c Ballot) bool {
	if b.N != c.N {
		return b.N < c.N
	}
	return b.Node < c.Node
}

// IsZero reports whether b is no ballot at all: no node has id 0.
func (b Ballot) IsZero() bool { return b == Ballot{} }

// String is "{n,node}".
func (b Ballot) String() string { return fmt.Sprintf("{%d,%d}", b.N, b.Node) }

// Span is the numbers First to Last, both counted.
type Span struct {
	First, Last uint64
}

// Spans is a set of numbers: ascending, disjoint, not adjacent. What changes it returns it, and may change it in place.
type Spans []Span

// find is the index of the first span that ends at seq or later.
func (s Spans) find(seq uint64) int {
	i, _ := slices.BinarySearchFunc(s, seq, func(p Span, seq uint64) int {
		if p.Last < seq {
			return -1
		}
		return 1
	})
	return i
}

// Has reports whether seq is in s.
func (s Spans) Has(seq uint64) bool {
	i := s.find(seq)
	return i < len(s) && s[i].First <= seq
}

// Covers reports whether every number of p is in s.
func (s Spans) Covers(p Span) bool {
	i := s.find(p.First)
	return i < len(s) && s[i].First <= p.First && p.Last <= s[i].Last
}

// Add puts p in, whatever of it is there already.
func (s Spans) Add(p Span) Spans {
	from := s.find(max(p.First, 1) - 1) // the first that p touches
	upto := from
	for upto < len(s) && (s[upto].First <= p.Last || s[upto].First-1 == p.Last) {
		p.First, p.Last = min(p.First, s[upto].First), max(p.Last, s[upto].Last)
		upto++
	}
	if upto == from+1 {
		s[from] = p
		return s
	}
	return slices.Replace(s, from, upto, p)
}

// AddOne puts seq in.
func (s Spans) AddOne(seq uint64) Spans { return s.Add(Span{First: seq, Last: seq}) }

// Cut makes s shorter than limit by closing its lowest gaps: it then holds more numbers than it did.
func (s Spans) Cut(limit int) Spans {
	if n := len(s) - limit; n > 0 {
		s[n].First = s[0].First
		return slices.Delete(s, 0, n)
	}
	return s
}

// Above drops everything up to upto.
func (s Spans) Above(upto uint64) Spans {
	s = slices.Delete(s, 0, s.find(upto+1))
	if len(s) > 0 && s[0].First <= upto {
		s[0].First = upto + 1
	}
	return s
}
