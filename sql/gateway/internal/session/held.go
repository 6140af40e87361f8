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
	xid uint64 // the transaction's ID while it is held open, or else 0
	// orders are the commit coordinator's instructions (confirm, commit or abort) for the open transaction that are not carried out yet.
	orders          []Order
	sentCommit      bool
	runsCursorQuery bool       // COMMIT is running the query of a cursor WITH HOLD, which the client may cancel
	failure         *mtm.Error // the error of the local COMMIT, or nil
}

// obey carries out the coordinator's next order for the held-open transaction: confirm, commit or abort.
func (d *distribution) obey() {
	s := d.s
	if s.end.stopping {
		// The daemon is stopping. After its restart, it asks PostgreSQL what became of the transaction.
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

// rolledBack handles an error that has aborted the held-open transaction in PostgreSQL: it rolls back, and tells the coordinator.
func (d *distribution) rolledBack() { d.s.rollback(func() { d.gone(true) }) }

// broken handles the loss of the connection to PostgreSQL while a transaction is held open. If COMMIT was already sent, its result is unknown.
func (d *distribution) broken() {
	d.abandon()
	d.gone(!d.sentCommit)
}

// abandon closes the connection to PostgreSQL, so that a backend that is still alive releases its locks. The node may need those locks to prepare
// the transaction again.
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

// explain returns the error for the client, given the cluster's outcome e and a possible failure of the local COMMIT of a held-open transaction. If
// only the local COMMIT failed, the client gets a warning.
func (d *distribution) explain(e *mtm.Error) *mtm.Error {
	switch {
	case d.failure == nil:
	case e == nil: // the cluster has committed, so all nodes have the transaction's rows
		d.s.Jobs().Warn(&mtm.Error{
			Code: "01000", Msg: "the transaction is committed, but its temporary objects, cursors and notifications are lost", Detail: d.failure.Msg,
		})
	case e.Code == mtm.CodeConnectionLost:
		// The transaction had nothing for the other nodes, so the local failure aborted it. Report that failure.
		return d.failure
	}
	return e
}
