package session

import (
	"slices"

	"mtm/coordinator/turns"
	"mtm/sql/gateway/internal/plan"
)

// This file tells the turn, and the feature that takes the keys of rows, what the transaction's statements may touch.

// maxColliding bounds colliding.all.
const maxColliding = 64

// colliding has the statements of the open transaction that may collide.
type colliding struct {
	plans []plan.Plan // those for which the turn was last taken, among others
	need  turns.Need  // of plans, once it was asked for
	// all has each of them once. The last running of them have the turn for the current request.
	all     []plan.Statement
	running int
	dropped bool // some earlier ones are missing
	locking bool // one has a locking clause, perhaps in a prepared statement that it runs
}

func (c *colliding) reset() {
	clear(c.all)
	*c = colliding{all: c.all[:0]}
}

// run records that the statement of p begins.
func (c *colliding) run(p *plan.Plan) {
	st := p.Statement
	c.locking = c.locking || p.Locking
	at := slices.IndexFunc(c.all, func(o plan.Statement) bool { return o.Statement == st.Statement })
	if at < 0 && len(c.all) == maxColliding {
		at, c.dropped = 0, true
	}
	if at >= 0 {
		if at >= len(c.all)-c.running {
			c.running--
		}
		c.all = slices.Delete(c.all, at, at+1)
	}
	st.Source = ""
	c.all, c.running = append(c.all, st), c.running+1
}

// due implements turns.Needer for the statements that are about to run.
type due struct{ *Session }

func (s due) statements() (list []plan.Statement, once bool) {
	for i := range s.turn.plans {
		if p := &s.turn.plans[i]; p.MayCollide() {
			list, once = append(list, p.Statement), once || !p.Checkable()
		}
	}
	return list, once
}

// locks reports whether they may run a locking clause that must hold on all nodes.
func (s due) locks() bool {
	if !s.plan.Node.ClusterLocks {
		return false
	}
	list, _ := s.statements()
	return slices.ContainsFunc(s.turn.plans, func(p plan.Plan) bool { return p.Locking }) || s.plan.RowsOf(list...).Locks
}

// Need implements turns.Needer.
func (s due) Need() turns.Need {
	if s.turn.need.Reaches == nil {
		list, once := s.statements()
		rows := s.plan.RowsOf(list...)
		s.turn.need = turns.Need{Reaches: rows.Reaches, Inserts: rows.Inserts, Once: once, Urgent: s.plan.Block.LocksTables()}
	}
	return s.turn.need
}

// Exposure describes the open transaction to the feature that exchanges its turn for keys.
func (s *Session) Exposure() plan.Exposure {
	t := &s.turn
	x := plan.Exposure{All: s.plan.RowsOf(t.all...), Commits: t.commits, Waits: s.trial != nil && !s.trial.running}
	if x.All.Locks = x.All.Locks || t.locking; t.dropped {
		x.All.Unlisted, x.All.Inserts, x.All.Locks = true, true, true
	}
	if t.running > 0 {
		x.Running = new(s.plan.RowsOf(t.all[len(t.all)-t.running:]...))
	}
	return x
}

// restTurn follows the statements of a request. If the transaction has lost the turn meanwhile, or never had it, restTurn has it take the keys of
// its rows, and calls next. Otherwise it only returns false.
func (s *Session) restTurn(next func()) bool {
	t := &s.turn
	ran := t.running > 0
	if t.running, s.plan.Turn = 0, (turns.Verdict{}); !ran || !t.entered || s.plan.Status == plan.Idle || t.taker.Rests(t.PID).Writes() {
		return false
	}
	for _, f := range s.plan.Features {
		if job := f.Chore(&s.plan.State, plan.OutsideTurn); job != nil {
			s.call(Run{job}, func(Result) { next() })
			return true
		}
	}
	return false
}
