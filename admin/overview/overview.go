package overview

import "time"

// Overview is a cluster at one moment.
type Overview struct {
	Cluster      string     `json:"cluster"`
	Time         time.Time  `json:"time"`
	Health       Severity   `json:"health"`     // of the gravest warning; OK if there are only notices
	Generation   Generation `json:"generation"` // the current one; zero: not known
	ClusterLocks *bool      `json:"cluster_locks,omitempty"`
	Leader       int        `json:"leader,omitempty"`
	Scrub        *Scrub     `json:"scrub,omitempty"`
	Nodes        []Node     `json:"nodes"`
	Links        []Link     `json:"links"` // from each node that answered, to each other node
	Referee      *Referee   `json:"referee,omitempty"`
	Warnings     []Warning  `json:"warnings"` // the gravest first

	// Only after AddEvents. Both have the newest first.
	Events      []Event           `json:"events,omitempty"`
	Generations []GenerationStart `json:"generations,omitempty"`
}

// Generation is the set of nodes that take part in every commit, among all configured ones.
type Generation struct {
	Num        uint64 `json:"num"`
	Members    []int  `json:"members"`
	Configured []int  `json:"configured"`
}

// GenerationStart is when a node first reported a generation.
type GenerationStart struct {
	Generation
	Time time.Time `json:"time"`
}

// Unreachable is the status of a node or referee that did not answer. The others of a node are those of mtm.Status, draining
// and drained.
const Unreachable = "unreachable"

// Node is one node. Of an unreachable one, only ID, Name, Address, Status, Member, LastSeen, Slow and KeptOut are known.
type Node struct {
	ID       int        `json:"id"` // 0: not known
	Name     string     `json:"name"`
	Address  string     `json:"address"`
	Status   string     `json:"status"`
	Serving  bool       `json:"serving"` // it accepts new sessions and writes
	Member   bool       `json:"member"`  // of the current generation
	Paused   bool       `json:"paused,omitempty"`
	Draining bool       `json:"draining,omitempty"`
	Version  string     `json:"version,omitempty"` // of mtmd
	Postgres *Postgres  `json:"postgres,omitempty"`
	LastSeen *time.Time `json:"last_seen,omitempty"` // by the caller or another node; nil: not known

	Generation Generation `json:"generation"` // as the node knows it
	Connected  []int      `json:"connected,omitempty"`
	Lag        *Lag       `json:"lag,omitempty"` // nil: not known
	InDoubt    []Doubt    `json:"in_doubt,omitempty"`
	Latency    []Phase    `json:"latency,omitempty"`
	Databases  []Database `json:"databases,omitempty"`

	Slow    *Slowness `json:"slow,omitempty"` // of a member
	KeptOut *Absence  `json:"kept_out,omitempty"`
	Hang    *Hang     `json:"hang,omitempty"`
}

// Answered reports whether the node itself was heard.
func (n Node) Answered() bool { return n.Status != Unreachable }

// Lag is what a node has left to catch up. It is zero for an online node, since replication is synchronous.
type Lag struct {
	Donor          int     `json:"donor,omitempty"`
	Bytes          uint64  `json:"bytes"`
	Rows           uint64  `json:"rows,omitempty"` // an estimate
	BytesPerSecond uint64  `json:"bytes_per_second,omitempty"`
	SecondsLeft    float64 `json:"seconds_left,omitempty"`
}

// Link is the replication link between two nodes, as From sees it.
type Link struct {
	From  int     `json:"from"`
	To    int     `json:"to"`
	Up    bool    `json:"up"`
	RTT   float64 `json:"rtt_seconds,omitempty"`
	Error string  `json:"error,omitempty"` // why it is down
}

// Referee is the referee of a 2+1 cluster.
type Referee struct {
	Name      string `json:"name"`
	Address   string `json:"address"`
	Status    string `json:"status"` // new, idle, granted, failed or unreachable
	Version   string `json:"version,omitempty"`
	Holder    int    `json:"holder,omitempty"` // the node that may continue alone
	ReachedBy []int  `json:"reached_by"`
}

// Node finds a node by its number.
func (o Overview) Node(id int) (Node, bool) {
	for _, n := range o.Nodes {
		if n.ID == id {
			return n, true
		}
	}
	return Node{}, false
}

// Serving lists the nodes that accept new sessions and writes.
func (o Overview) Serving() (ids []int) {
	for _, n := range o.Nodes {
		if n.Serving {
			ids = append(ids, n.ID)
		}
	}
	return ids
}
