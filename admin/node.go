package admin

import (
	"errors"

	"mtm/sql/schema"
)

// Node is one node to be joined.
type Node struct {
	ID       int    `json:"id"`
	Peer     string `json:"peer"`               // host:port where other nodes and mtmctl reach its mtmd
	Conninfo string `json:"conninfo,omitempty"` // how clients are told to reach it; empty: the node says
	Away     bool   `json:"away,omitempty"`     // it did not answer us: others need not reach it either
	Admin    *Conn  `json:"-"`
}

// Check is one prerequisite of one node.
type Check struct {
	Name     string `json:"name"`
	OK       bool   `json:"ok"`
	Severity string `json:"severity,omitempty"` // "warning": the cluster can be made all the same
	Detail   string `json:"detail"`
	Fix      string `json:"fix,omitempty"` // what to do about it, when not OK
}

// Fatal reports whether the check forbids the cluster.
func (c Check) Fatal() bool { return !c.OK && c.Severity != "warning" }

// NodeChecks is what one node's mtmd found, or Err when it could not be asked.
type NodeChecks struct {
	NodeID int     `json:"node_id"`
	Peer   string  `json:"peer"`
	Checks []Check `json:"checks"`
	Err    string  `json:"error,omitempty"`

	Facts   *schema.Facts `json:"facts,omitempty"`    // what is compared between nodes
	NextXID uint64        `json:"next_xid,omitempty"` // of its server, with the epoch; 0: not known

	Occupied []string `json:"occupied,omitempty"` // of PrecheckAll: the databases beside the home that are not empty
}

// OK reports whether the node may be joined.
func (n NodeChecks) OK() bool {
	for _, c := range n.Checks {
		if c.Fatal() {
			return false
		}
	}
	return n.Err == ""
}

// Errors by which the caller chooses an exit code.
var (
	ErrNotReachable = errors.New("a node cannot be reached")
	ErrPrecheck     = errors.New("a prerequisite is not met; nothing was changed")
)

// WantedXID is what the method want_xid takes and answers.
type WantedXID struct {
	Next uint64 `json:"next_xid"`
}
