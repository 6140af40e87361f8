package session

import (
	"slices"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/reply"
	"mtm/sql/statement"
)

// This file has the steps of a script that begin and end the client's transaction blocks.

func (sc *script) begin() {
	s, p := sc.s, &sc.plan
	begin := func(e *mtm.Error) {
		if e != nil {
			sc.refuse(e)
			return
		}
		// Reset only the access mode and the record of AND CHAIN. Flags for what an earlier transaction of this request wrote stay set, which at
		// worst costs this one's commit a needless check for changes to replicate.
		s.plan.Block.ReadOnly, s.plan.Block.Native, s.plan.Block.Chain = p.SaysReadOnly(), false, ""
		other := func(m message) bool { return m.prepared != s.request.messages[sc.at].prepared && m.prepared != nil }
		if s.history.opening = (plan.Step{}); s.request.form == plan.Query || !slices.ContainsFunc(s.request.messages[:sc.at], other) {
			// A retry may have waited here for the remote transaction that won its last conflict. Announce that no snapshot is taken yet, so that
			// serializable checks do not count the commits up to now as concurrent.
			s.plan.Observe(plan.Event{Kind: plan.NoSnapshot})
			s.history.opening = s.plan.Reopening(p.Statement)
		}
		sc.where, s.history.onlyBegan = plan.Explicit, s.request.form == plan.Query && len(s.request.stmts) == 1
		sc.send()
	}
	s.beforeBlock(p, begin)
}

func (sc *script) beginAgain() {
	s := sc.s
	s.plan.Block.ReadOnly, s.history.opening = false, plan.Step{}
	s.add(backend.Exposed, sc.plan.Before...)
	s.sync(backend.Exposed, func() {
		if s.result.err != nil {
			sc.synced()
			return
		}
		sc.where = plan.Explicit
		sc.answer(nil, sc.plan.Tag)
	})
}

// passEnd forwards a COMMIT or ROLLBACK. After AND CHAIN, PostgreSQL begins the next block.
func (sc *script) passEnd() {
	if b := &sc.s.plan.Block; !sc.plan.Has(statement.Chain) {
		sc.where = plan.Outside
	} else if sc.where != plan.Outside {
		*b = plan.Block{Native: true, ReadOnly: b.ReadOnly}
	}
	sc.ended = true
	sc.s.leaveTurnWhenTold()
	sc.send()
}

func (sc *script) commit() {
	s := sc.s
	s.out.Hold(reply.None)
	s.await(forTaken, func() {
		// Earlier query results have now left the buffer. They may be sent only while a majority permits the node to serve reads, and so could have
		// blocked the commit's response, which must reach the client regardless.
		s.commitBlock(commit{Request: plan.Request{Age: sc.age}, chain: sc.plan.Has(statement.Chain), forwards: true, next: sc.committed})
	})
}

func (sc *script) committed(o outcome) {
	switch sc.ended = true; o.verdict {
	case forward:
		sc.passEnd()
	case skipped:
		sc.failed = true
		sc.next()
	default:
		sc.where = plan.Explicit // after AND CHAIN, the client ends the next block, so the gateway must not commit it
		sc.answer(o.err, "COMMIT")
	}
}

func (sc *script) rechain() {
	s, characteristics := sc.s, sc.s.plan.Block.Chain
	s.rollback(func() { s.chain(characteristics, func() { sc.answer(nil, sc.plan.Tag) }) })
}
