package overview

import (
	"slices"

	"mtm/internal/mtm"
)

// Details is the part of a node's status that the node reports and the overview reads in one type.
type Details struct {
	Host     string    `json:"host,omitempty"` // the machine's name
	Postgres *Postgres `json:"postgres,omitempty"`
	Peers    []Peer    `json:"peers,omitempty"`    // the other configured nodes
	Problems []Warning `json:"problems,omitempty"` // what the node knows about itself
	Latency  []Phase   `json:"latency,omitempty"`
	Shared   *Shared   `json:"shared,omitempty"` // only for a caller with a certificate

	Databases []Database `json:"databases,omitempty"` // the replicated ones, the home first

	Slow    []Slowness `json:"slow,omitempty"`     // the members that are slow now
	KeptOut []Absence  `json:"kept_out,omitempty"` // by this node, or this node itself
	Hang    *Hang      `json:"hang,omitempty"`

	Scrub  *Scrub `json:"scrub,omitempty"`
	Damage Damage `json:"damage,omitempty"`
}

// Damage says that a node's data is known to be wrong. It is empty for any other node.
type Damage string

// The degrees.
const (
	Damaged     Damage = "damaged"     // as at least half of the nodes are
	Quarantined Damage = "quarantined" // it is neither leader nor donor, and fails the checks of load balancers
)

// Database is a replicated one, with the outcomes of the commits that began on a node since its mtmd started.
type Database struct {
	Name      string `json:"name"`
	Committed uint64 `json:"committed"`
	Failed    uint64 `json:"failed"`
}

// Postgres is a node's server.
type Postgres struct {
	Up      bool   `json:"up"`
	Version string `json:"version,omitempty"` // as last seen
}

// Peer is another node, as a node sees it.
type Peer struct {
	ID        int      `json:"id"`
	Address   string   `json:"address"` // the advertised one
	Connected bool     `json:"connected"`
	RTT       float64  `json:"rtt_seconds,omitempty"`
	Silent    *float64 `json:"silent_seconds,omitempty"` // since its last heartbeat; nil: none since this mtmd started
	Error     string   `json:"error,omitempty"`          // why the link is down
	Exit      *Exit    `json:"exit,omitempty"`           // what its mtmd said last, if it was not heard since
}

// Exit is why an mtmd ended.
type Exit struct {
	Age   float64 `json:"age_seconds"`
	Error string  `json:"error,omitempty"` // empty: it was told to stop
}

// Phase is the latency of one phase of a node's commits in the last five to ten minutes. Quantiles are estimated from a histogram.
type Phase struct {
	Name  string  `json:"phase"`
	Count uint64  `json:"count"`
	Mean  float64 `json:"mean_seconds"`
	P50   float64 `json:"p50_seconds"`
	P99   float64 `json:"p99_seconds"`
}

// Doubt is a transaction whose origin is lost, and that waits for a majority.
type Doubt struct {
	GID      string   `json:"gid"`
	Age      float64  `json:"age_seconds,omitempty"`
	Prepared bool     `json:"prepared"`
	Votes    []int    `json:"votes"`
	WaitsFor []int    `json:"waits_for"`
	Parts    []string `json:"parts,omitempty"` // of a group: the GIDs that its clients know
}

// report is what is read of the status of a node or referee.
type report struct {
	outline
	Details
	Paused       bool    `json:"paused"`
	Drain        string  `json:"drain"`
	Doubts       []Doubt `json:"in_doubt_list"`
	InDoubt      int     `json:"in_doubt"`
	Joining      bool    `json:"joining"`
	Donor        int     `json:"donor"`
	Behind       uint64  `json:"bytes_behind"`
	Rows         uint64  `json:"rows_behind"`
	Rate         uint64  `json:"bytes_per_second"`
	Left         float64 `json:"seconds_left"`
	ClusterLocks *bool   `json:"cluster_locks"`
	Leader       int     `json:"leader"`
	Holder       int     `json:"holder"` // of a referee
	Referee      *struct {
		Address   string `json:"address"`
		Reachable bool   `json:"reachable"`
		Holder    int    `json:"holder"`
	} `json:"referee"`
}

func (r *report) generation() Generation {
	return Generation{Num: r.Gen, Members: r.Members, Configured: r.Configured}
}

// newerThan reports whether r is the better source for the current generation.
func (r *report) newerThan(other *report) bool {
	if r.online() != other.online() {
		return r.online()
	}
	return r.Gen > other.Gen
}

// online reports whether the node accepts new sessions and writes.
func (r *report) online() bool { return r.Status == string(mtm.StatusOnline) && !r.stopped() }

// stopped reports whether the node knows a cause of its own for not serving.
func (r *report) stopped() bool { return slices.ContainsFunc(r.Problems, Warning.StopsNode) }

func (r *report) has(code Code) bool {
	return slices.ContainsFunc(r.Problems, func(w Warning) bool { return w.Code == code })
}

func (r *report) peer(id int) (Peer, bool) {
	for _, p := range r.Peers {
		if p.ID == id {
			return p, true
		}
	}
	return Peer{}, false
}
