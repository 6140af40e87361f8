package note

import "mtm/internal/mtm"

// Hazard is a known reason for which the COMMIT of a held-open transaction may fail. That COMMIT follows the cluster's decision, so capture
// refuses such a transaction if it has anything for the other nodes besides the positions of sequences. The empty Hazard is none.
type Hazard string

// The hazards, as the message with prefix mtm.OpenPrefix names them.
const (
	ForeignWrite Hazard = "foreign" // the foreign server may refuse to commit
	FullQueue    Hazard = "queue"   // the transaction's notifications may not fit into PostgreSQL's queue
	Cursor       Hazard = "cursor"  // the query of a cursor WITH HOLD has not run yet
	OnCommit     Hazard = "empties" // a new foreign key may forbid to empty a temporary table
)

var refusals = map[Hazard]*mtm.Error{
	ForeignWrite: {
		Code: mtm.CodeNotSupported, Msg: "cannot commit a transaction that has written both to a foreign table and to the cluster",
		Detail: "The foreign server could refuse its part after the cluster has committed.",
		Hint: "Use two transactions. To move rows, insert them first, and delete them after that has committed. " +
			"For a table with foreign partitions, name the partition.",
	},
	FullQueue: {
		Code: "54000", Msg: "too many notifications in the NOTIFY queue", Detail: "Less than a tenth of the queue is free.",
		Hint: "End the transactions of the sessions that have run LISTEN on this node, and retry.",
	},
	Cursor: {
		Code: mtm.CodeNotSupported, Msg: "the query of a cursor WITH HOLD may run only after the cluster has committed, when it must not fail",
		Detail: "The transaction is read-only or has defined a function, or the query may run FETCH, MOVE or CLOSE.",
		Hint:   "Declare the cursor in a transaction of its own.",
	},
	OnCommit: {
		Code: mtm.CodeNotSupported, Msg: "cannot commit a foreign key between temporary tables together with writes to the cluster",
		Detail: "The session uses ON COMMIT DELETE ROWS, which PostgreSQL could refuse for that key after the cluster has committed.",
		Hint:   "Create the temporary tables in a transaction of their own.",
	},
}

// Refusal returns the error for a transaction that has h and replicated changes, or nil if h is none.
func (h Hazard) Refusal() *mtm.Error {
	refusal, known := refusals[h]
	if !known {
		return nil
	}
	return new(*refusal)
}
