package mtm

import "fmt"

// Generation says who may commit: every member must prepare, a majority of the configured must accept (S5).
type Generation struct {
	Num        uint64
	Members    NodeSet
	Configured NodeSet
}

// String is "gen 3 {1,2} of {1,2,3}".
func (g Generation) String() string {
	return fmt.Sprintf("gen %d %v of %v", g.Num, g.Members, g.Configured)
}

// LSN is a position in PostgreSQL's WAL, in bytes.
type LSN uint64

// String is PostgreSQL's notation, "16/B374D848".
func (l LSN) String() string { return fmt.Sprintf("%X/%X", uint32(l>>32), uint32(l)) }

// Status is what a node says of itself, in the words of mtm.status().
type Status string

// The values of Status (as in mtm.status()).
const (
	StatusOnline   Status = "online"   // member of its generation, serving
	StatusIsolated Status = "isolated" // online in its generation, but some members are out of reach
	StatusRecovery Status = "recovery" // applying what it missed; elected
	StatusCatchup  Status = "catchup"  // applying what it missed; not yet elected
	StatusDisabled Status = "disabled" // needs recovery, not yet clear from whom; or not initialised
)

// EpochSize is how many generation numbers an epoch has.
const EpochSize = 1_000_000_000

// Epoch is the part of a cluster's history that generation number gen belongs to. Elections stay within an epoch. Only a forced
// quorum begins the next, so its generations are above all that the lost nodes may have elected.
func Epoch(gen uint64) uint64 { return gen / EpochSize }

// FirstOfEpoch is the number of the forced generation that begins an epoch.
func FirstOfEpoch(epoch uint64) uint64 { return epoch * EpochSize }

// Lull is what a heartbeat says about a pause in commits. A switch of generations aborts what is not precommitted, so a node that
// plans one first asks the members to begin no commit, and waits until they have none that could be aborted.
type Lull struct {
	Offered bool   // the sender takes part: its elections are not paused
	Ask     uint64 // names the lull that the sender asks for in its generation; 0: none
	Quiet   uint64 // the receiver's Ask, once the sender has no commit that a switch would abort; else 0
}

// RefereeKind is what a node of a two-node cluster wants of the referee.
type RefereeKind int

// The kinds.
const (
	RefereeProbe RefereeKind = iota // would a grant be given? Nothing is stored
	RefereeGrant                    // Node asks to go on alone as generation Gen, for which it has voted, durably
	RefereeClear                    // Node and its peer are both online in generation Gen, which has them both
)

// RefereeRequest is a question to the referee, a third vote that holds no data. See generations.Arbiter.
type RefereeRequest struct {
	Kind       RefereeKind
	Node       NodeID
	Gen        uint64
	Configured NodeSet // the two nodes
	Since      uint64  // the first generation with just these configured nodes
	LastOnline uint64  // the last generation in which Node was online
}

// RefereeAnswer answers the request of the same Kind and Gen.
type RefereeAnswer struct {
	Kind      RefereeKind
	Gen       uint64
	OK        bool
	Holder    NodeID // who holds the grant now; 0: nobody
	HolderGen uint64
	Floor     uint64 // grants up to here are refused
	Why       string // a refusal, for people
}

// RefereeState is what a referee must remember over a crash. The zero value is blank: it grants nothing before both
// nodes of a cluster have said that they are online together.
type RefereeState struct {
	Pair   NodeSet
	Holder NodeID // 0: nobody
	Gen    uint64 // of the grant
	Floor  uint64 // both nodes were online together in this generation
}

// Sole reports whether g stands for itself: one member of two configured nodes, elected by the referee's grant.
func (g Generation) Sole() bool { return g.Members.Len() == 1 && g.Configured.Len() == 2 }

// String is "grant 5 of node 1".
func (r RefereeRequest) String() string {
	return fmt.Sprintf("%s %d of node %d", r.Kind, r.Gen, r.Node)
}

// String is the word for k.
func (k RefereeKind) String() string {
	switch k {
	case RefereeProbe:
		return "probe"
	case RefereeGrant:
		return "grant"
	case RefereeClear:
		return "clear"
	}
	return "unknown"
}
