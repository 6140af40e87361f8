package session

import (
	"mtm"
	"mtm/sql/gateway/internal/plan"
)

// PostgreSQL cannot prepare a transaction with temporary objects, LISTEN or NOTIFY, a cursor WITH HOLD or an exported snapshot. The session
// does all that the transaction does, emits a message that has PostgreSQL decode it while it is open, and holds it until it is told how to
// end it.

// held is the part of a distribution for such a transaction.
type held struct {
	xid        uint64  // not 0 while it is held
	orders     []Order // not carried out yet
	sentCommit bool
	fills      bool       // its COMMIT runs the query of a cursor, which the client may cancel
	failure    *mtm.Error // of that COMMIT
}

// obey carries out the next order.
func (d *distribution) obey() {
	s := d.s
	if s.end.stopping { // the next incarnation asks PostgreSQL what became of it
		d.abandon()
		d.awaitOutcome()
		return
	}
	order := d.orders[0]
	switch d.orders = d.orders[1:]; order {
	case OrderAbort:
		s.rollback(func() { d.obeyed(order) })
	case OrderCommit:
		d.sentCommit, d.fills = true, d.cursors
		s.ask(func() {
			if d.fills, d.failure = false, s.result.err; d.failure == nil && s.result.tag == "COMMIT" {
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

// rolledBack follows an error, with which PostgreSQL has ended the transaction.
func (d *distribution) rolledBack() { d.s.rollback(func() { d.gone(true) }) }

// broken follows the end of the connection.
func (d *distribution) broken() {
	d.abandon()
	d.gone(!d.sentCommit)
}

// abandon closes the connection. Should PostgreSQL's process live, it lets go of its locks: the transaction may have to be prepared again.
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

// explain is what the client is told of a transaction whose outcome in the cluster is e. Its COMMIT here may have failed.
func (d *distribution) explain(e *mtm.Error) *mtm.Error {
	switch {
	case d.failure == nil:
	case e == nil: // all nodes have its rows
		d.s.Jobs().Warn(&mtm.Error{
			Code: "01000", Msg: "the transaction is committed, but its temporary objects, cursors and notifications are lost", Detail: d.failure.Msg,
		})
	case e.Code == mtm.CodeConnectionLost: // aborted with its loss, since there was nothing for the others in it
		return d.failure
	}
	return e
}
