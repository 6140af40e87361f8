package channel

import (
	"encoding/json"

	"mtm/internal/mtm"
)

// Kind says what a request asks for, and so which types its argument and its answer have.
type Kind string

// The kinds that a Desk receives. An empty string in an answer is NULL to the SQL function's caller.
const (
	Outcome  Kind = "outcome"  // of the GID in a string; the answer is a string
	LastGID  Kind = "last_gid" // of the session; the answer is a string
	Numbers  Kind = "numbers"  // allocate a Reservation
	Locks    Kind = "locks"    // the answer is a View of mtm.locks
	Sessions Kind = "sessions" // the answer is a View of mtm.sessions
	Route    Kind = "route"    // of the cluster; the answer is a string

	Clients   Kind = "clients"    // of the other nodes, as the role of a Client sees them; the answer is a View of NodeClients
	EndClient Kind = "end_client" // end a Client; the answer is whether that has worked

	AddNode    Kind = "add_node"    // begin a job that adds the node in a string
	DropNode   Kind = "drop_node"   // begin a job that drops the node in an integer
	CheckQuery Kind = "check_query" // begin a job that compares a query's rows on all nodes
	Progress   Kind = "progress"    // the answer is the JobState of the session's job, or the job's error
)

// TableLocks asks the gateway for the locks of DDL in a function.
const TableLocks Kind = "table_locks"

// Reservation is how many values of a sequence in block mode the node shall have.
type Reservation struct {
	Sequence uint32 `json:"sequence"` // its OID
	Count    int64  `json:"count"`
}

// Client names a session of another node, and the role that asks about it.
type Client struct {
	Role       string     `json:"role"`
	Node       mtm.NodeID `json:"node"`
	PID        int32      `json:"pid"`
	WaitMillis int64      `json:"wait_ms"` // for the process to exit
}

// NodeClients are one node's rows of pg_stat_activity.
type NodeClients struct {
	Node    mtm.NodeID        `json:"node"`
	Clients []json.RawMessage `json:"clients,omitempty"`
}

// View is the content of a view.
type View[Row any] struct {
	Rows    []Row  `json:"rows,omitempty"`
	Missing string `json:"missing,omitempty"` // why it is incomplete
}

// JobState says how far a job is.
type JobState struct {
	Done bool   `json:"done"`
	Text string `json:"text"` // the result if it is done, and otherwise its current step
}
