package session

import (
	"mtm"
	"mtm/sql/gateway/internal/plan"
)

// PostgreSQL cannot prepare a transaction with temporary objects, LISTEN or NOTIFY, a cursor WITH HOLD or an exported snapshot. For such a
// transaction, the session finishes all its work, and emits a logical message that makes PostgreSQL decode it while it is still open. The session
// then holds the transaction open until the coordinator orders a commit or a rollback.

// held is the extra state of a commit on all nodes whose transaction PostgreSQL cannot prepare, and which stays open in the session instead.
type held struct {
	// xid is the transaction's ID while the session keeps it open and unprepared for the cluster's decision, and otherwise 0.
	xid uint64
	// orders are the commit coordinator's instructions (confirm, commit or abort) for the open transaction that are not carried out yet.
	orders          []Order
	sentCommit      bool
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
	case OrderAbort:
		s.rollback(func() { d.obeyed(order) })
	case OrderCommit:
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

func (d *distribution) obeyed(order Order) {
	d.s.call(Obeyed{d.gid, order}, func(Result) {
		if order == OrderConfirm {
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
	d.s.call(Gone{Held{d.gid, d.xid}, rolledBack}, func(Result) { d.awaitOutcome() })
}

// explain returns the error for the client, given the cluster's outcome e. A transaction that could not be prepared runs a plain COMMIT after the
// cluster has decided, and that can still fail. Its rows are then applied from the journal, so the client gets only a warning.
func (d *distribution) explain(e *mtm.Error) *mtm.Error {
	switch {
	case d.failure == nil, e == nil && d.s.calling != nil && d.failure.Code == errCanceled.Code: // a cancel may come after the COMMIT
	case e == nil: // the cluster has committed, so all nodes have the transaction's rows
		d.s.Jobs().Warn(&mtm.Error{
			Code: "01000", Msg: "the transaction is committed, but its temporary objects, cursors and notifications are lost", Detail: d.failure.Msg,
		})
	case e.Code == mtm.CodeConnectionLost:
		// The local COMMIT failed, and the transaction had no replicated changes that could be applied from the journal instead. Report the error of
		// the COMMIT.
		return d.failure
	}
	return e
}
