// Package seqhead has what the layers share about the head of a sequence: its first values, which one node counts through as one server
// would. The mechanism is in sql/schema/heads.sql and deals.sql.
package seqhead

import "fmt"

// Setting has the value Bounded in a session that makes deals, and whose new sequences get a head. The gateway sets it, and sends it along
// with each DDL. Release 0.7.0 sends Unbounded.
const (
	Setting   = "mtm.sequence_heads"
	Bounded   = "bounded"
	Unbounded = "on"
)

// Head is a sequence that has a head, as this node's cache of the catalog shows it.
type Head struct {
	Sequence uint32
	File     uint32 // its relfilenode, which each deal changes
	Parked   bool   // this node is not the owner
}

// LeaveSQL has a node leave a head that it owns, without waiting for the sequence's users. It is one query string, so that the second
// transaction follows the first at once.
func LeaveSQL(sequence uint32) string {
	return fmt.Sprintf("BEGIN READ WRITE; SELECT mtm.leave_head('%d'); COMMIT; BEGIN READ WRITE; SELECT mtm.pass_head('%[1]d'); COMMIT", sequence)
}

// Returned is how far the other nodes have counted in some sequences. As JSON, it is the setting mtm.returned.
type Returned struct {
	Whole bool               `json:"whole"` // all nodes have answered
	Last  map[uint32][]int64 `json:"last"`  // by OID, for each node that has returned a value
}
