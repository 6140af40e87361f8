package session

import (
	"cmp"
	"fmt"

	"mtm/internal/contract/note"
	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/plan"
)

// PostgreSQL cannot prepare a transaction with temporary objects, LISTEN or NOTIFY, a cursor WITH HOLD or an exported snapshot. For such a
// transaction, the session finishes all its work, and emits a logical message that makes PostgreSQL decode it while it is still open. The session
// then holds the transaction open until the coordinator orders a commit or a rollback.

// held is the extra state of a commit on all nodes whose transaction PostgreSQL cannot prepare, and which stays open in the session instead.
type held struct {
	// xid is the transaction's ID while the session keeps it open and unprepared for the cluster's decision, and otherwise 0.
	xid uint64
	// hazard, if not empty, is why COMMIT may fail. The cluster then commits nothing of the transaction but the positions of sequences.
	hazard note.Hazard
	// orders are the commit coordinator's instructions (confirm, commit or abort) for the open transaction that are not carried out yet.
	orders          []api.Order
	sentCommit      bool
	lost            bool       // the session has told the coordinator that it no longer has the transaction
	runsCursorQuery bool       // COMMIT is running the query of a cursor WITH HOLD, which the client may cancel
	failure         *mtm.Error // the error of the local COMMIT, or nil
}

// obey carries out the commit coordinator's next order for a transaction that stays open because PostgreSQL cannot prepare it: to confirm that it is
// still alive, to commit it, or to roll it back.
func (d *distribution) obey() {
	s := d.s
	if s.end.stopping {
		// The daemon is stopping, so the cluster's decision on this unprepared transaction will not reach the session. Disconnect, which rolls it
		// back and frees its locks. The daemon finds out the transaction's outcome after its restart.
		d.abandon()
		d.awaitOutcome()
		return
	}
	order := d.orders[0]
	switch d.orders = d.orders[1:]; order {
	case api.OrderAbort:
		s.rollback(func() { d.obeyed(order) })
	case api.OrderCommit:
		d.sentCommit, d.runsCursorQuery = true, d.cursors
		s.ask(func() {
			if d.runsCursorQuery, d.failure = false, s.result.err; d.failure == nil && s.result.tag == "COMMIT" {
				d.obeyed(order)
			} else {
				d.rolledBack()
			}
		}, plan.End)
	default:
		s.ask(func() {
			if s.result.err == nil && s.plan.Status == plan.InBlock {
				d.obeyed(order)
			} else {
				d.rolledBack()
			}
		}, plan.Ping)
	}
}

func (d *distribution) obeyed(order api.Order) {
	d.s.call(Obeyed{d.gid, order}, func(Result) {
		if order == api.OrderConfirm {
			d.s.await(forOrder, d.obey)
		} else {
			d.awaitOutcome()
		}
	})
}

// rolledBack handles an error in a transaction that stayed open during its commit on all nodes, because PostgreSQL cannot prepare it. It rolls the
// transaction back, and tells the commit coordinator that this node no longer has it. In a procedure, the error may have come just after the
// COMMIT.
func (d *distribution) rolledBack() {
	d.s.rollback(func() { d.gone(d.s.calling == nil || !d.sentCommit) })
}

// broken handles the loss of the connection to PostgreSQL, which ends an unprepared transaction during its commit on all nodes. If COMMIT was already
// sent, its local result is unknown. The cluster may still commit the transaction, so the session waits for the outcome.
func (d *distribution) broken() {
	d.abandon()
	d.gone(!d.sentCommit)
}

// abandon closes the connection to PostgreSQL, so that a backend that is still alive releases the locks of its unprepared transaction. If the cluster
// commits that transaction all the same, the node must apply it again from its journal, and needs those locks.
func (d *distribution) abandon() {
	s := d.s
	closer{s}.cut(s.end.eviction)
	s.pg.Abandon()
	s.plan.Ready(plan.Idle)
	d.failure = nil
}

func (d *distribution) gone(rolledBack bool) {
	d.lost = true
	d.s.call(Gone{Held{d.gid, d.xid}, rolledBack}, func(Result) { d.awaitOutcome() })
}

// explain returns the error for the client, given the cluster's outcome e. If the local COMMIT has failed, the node has applied the replicated
// changes from its journal. The client must not take that for the whole transaction.
func (d *distribution) explain(e *mtm.Error) *mtm.Error {
	switch {
	case !d.lost:
	case e != nil:
		if e.Code == mtm.CodeConnectionLost && d.failure != nil { // there was nothing to apply
			return d.failure
		}
	case d.hazard != "":
		return cmp.Or(d.failure, errCommitUnknown)
	case d.failure != nil && (d.s.calling == nil || d.failure.Code != errCanceled.Code): // a procedure's cancel may come after the COMMIT
		return &mtm.Error{
			Code: mtm.CodeOutcomeUnknown, Msg: fmt.Sprintf("transaction %s is committed, but what it did on this node alone is lost", d.gid),
			Detail: "PostgreSQL's COMMIT has failed after the cluster's decision: " + d.failure.Msg,
			Hint:   "Do not repeat its replicated writes. Repeat its notifications, and its changes of temporary objects, local tables and settings.",
		}
	}
	return e
}

var errCommitUnknown = &mtm.Error{
	Code: mtm.CodeOutcomeUnknown, Msg: "the connection to PostgreSQL was lost during COMMIT",
	Hint: "The transaction has written no replicated table. Look whether its other writes have taken effect.",
}
