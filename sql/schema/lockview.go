package schema

import (
	_ "embed"

	"mtm/internal/mtm"
)

//go:embed lockview.sql
var lockViewSQL string

// Lock is a row of mtm.locks. A zero value that is omitted is NULL there.
type Lock struct {
	Node          mtm.NodeID   `json:"node"`
	PID           uint32       `json:"pid,omitempty"`
	GID           string       `json:"gid,omitempty"`
	Scope         string       `json:"scope"`
	Type          string       `json:"locktype"`
	Object        string       `json:"object,omitempty"`
	Mode          string       `json:"mode,omitempty"`
	Granted       bool         `json:"granted"`
	Waited        int64        `json:"waited,omitempty"` // microseconds
	BlockingNodes []mtm.NodeID `json:"blocking_nodes,omitempty"`
	BlockingPIDs  []uint32     `json:"blocking_pids,omitempty"`
	OwnerNode     mtm.NodeID   `json:"owner_node,omitempty"`
	OwnerPID      uint32       `json:"owner_pid,omitempty"`
	User          string       `json:"usename,omitempty"`
	Application   string       `json:"application_name,omitempty"`
	Query         string       `json:"query,omitempty"`
	Database      string       `json:"database,omitempty"`
}
