package plan

import (
	"slices"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/statement"
)

// One rule says what may be repeated, whether after a conflict, a cancellation for slowness, a read-only first try, or an undone run of a
// Trial. A run may be repeated if all its code is known, and each of its effects is one of these:
//
//   - a change that the rollback undoes;
//   - a draw from a sequence, unless the run may also read that sequence's value from an earlier statement;
//   - a setval() that each run repeats alike;
//   - a use of a cursor or of a large object's descriptor that the rollback closes;
//   - a random number, unless the session has set the seed;
//   - a change of session-level advisory locks that Plan.Restore undoes.
//
// Package graph lists the built-in functions that have no other effects. All others are statement.Lingers.

// sessionLocks is the set of effects that change session-level advisory locks.
const sessionLocks = statement.SessionLock | statement.Unlocks | statement.UnlocksAll

// ErrOwnBounds replaces the error of a setval() that only this node's narrower bounds of the sequence have refused.
var ErrOwnBounds = &mtm.Error{
	Code: mtm.CodeSerialization, Msg: "setval: the value is outside this node's range of the sequence",
	Detail: "The session's next transaction gets the whole range.", Hint: "Retry the transaction in this session, or call mtm.setval instead.",
}

// Repeatable reports whether the statements of plans may run again after a rollback. It must be asked while their transaction has not run
// them. after is the error of the last run, or nil for any reason.
func (s *State) Repeatable(plans []Plan, after *mtm.Error) bool {
	var facts graph.Facts
	for i := range plans {
		st := plans[i].Statement
		if st.Kind == statement.CopyFrom || st.Has(statement.Lasting) {
			return false
		}
		facts = facts.And(s.Facts(st.Statement)).And(s.ofTypes(st))
	}
	if after == ErrOwnBounds && setsBlindly(facts) { // no other transaction has interfered, so the next run comes to the same calls
		facts.Session &^= graph.SetsValue
	}
	return s.leavesNoTrace(facts, plans)
}

// setsBlindly reports whether no sequence value and no lock can decide what the code passes to setval().
func setsBlindly(facts graph.Facts) bool {
	return facts.Session&graph.ReadsValue == 0 && !facts.May(statement.Draws|TakesLock)
}

// Repeats reports whether a Trial may undo and repeat the statement.
func (p *Plan) Repeats() bool { return !p.TriedOnce && p.State.Repeatable([]Plan{*p}, nil) }

// leavesNoTrace applies the rule to code with the given facts. plans has its statements, or is empty if no statement names that code.
func (s *State) leavesNoTrace(facts graph.Facts, plans []Plan) bool {
	uses := func(use graph.Session) bool { return facts.Session&use != 0 }
	return !facts.May(statement.Lingers) &&
		(!uses(graph.ReadsValue) || s.keepsValues(facts, plans)) &&
		(!uses(graph.SetsValue) || s.setsAlike(facts, plans)) &&
		(!uses(graph.MovesDescriptor) || !s.Block.descriptors) &&
		(!uses(graph.Random) || (s.uses|facts.Session)&graph.Seeds == 0) &&
		(!facts.May(sessionLocks) || len(plans) == 1 && plans[0].Restore != nil)
}

// draws is what statements do with sequences.
type draws struct {
	from   []uint32          // the sequences from which they may draw
	values []statement.Value // the values that they may take over from earlier statements
	listed bool              // both lists are complete
}

func (s *State) drawsOf(facts graph.Facts, plans []Plan) draws {
	known := s.Node.Catalog
	// The cached catalog lacks the session's temporary objects, and what the transaction has defined.
	d := draws{listed: len(plans) > 0 && !facts.Runs(statement.Unlisted|statement.ReadsComputed) && !s.Temporary && !s.Block.Defines()}
	note := func(n graph.Node, how use) {
		reached := known.Reach(n)
		if d.values = append(d.values, reached.Values...); how != updates {
			d.from = append(d.from, reached.Sequences...)
		}
	}
	// In a Query, an earlier statement may certainly draw the value that a later one reads.
	together := len(plans) > 1 && plans[0].Source != "" && !slices.ContainsFunc(plans[1:], func(p Plan) bool { return p.Source != plans[0].Source || p.Start == plans[0].Start })
	if together {
		whole := statement.ReadRoutine("sql", plans[0].Source)
		d.values, together = whole.Values, whole.Effects&statement.Obscure == 0
	}
	add := func(code *statement.Code, read bool) {
		if !read {
			d.values = append(d.values, code.Values...)
		}
		graph.Roots(code, func(n graph.Node, _ bool) { note(n, useOf(n, code)) })
	}
	for i := range plans {
		st := plans[i].Statement
		if add(&st.Body, together); st.Timing == statement.Prepared {
			add(&s.prepared.code, false)
		}
		for _, oid := range st.Types {
			note(graph.Node{Kind: graph.Type, OID: oid}, anyUse)
		}
		d.listed = d.listed && (st.Kind == statement.Read || st.Kind == statement.Write || st.Kind == statement.Session && st.Body.Commands&statement.Unlisted == 0)
	}
	return d
}

// onlyReads reports whether the statements neither write nor call anything that could draw from a sequence.
func onlyReads(facts graph.Facts, plans []Plan) bool {
	return len(plans) > 0 && !facts.May(statement.Draws|statement.Writes) &&
		!slices.ContainsFunc(plans, func(p Plan) bool { return p.Kind != statement.Read || p.Timing != statement.Direct })
}

// keepsValues reports whether the statements draw from no sequence whose earlier value they may read.
func (s *State) keepsValues(facts graph.Facts, plans []Plan) bool {
	if onlyReads(facts, plans) {
		return true
	}
	d := s.drawsOf(facts, plans)
	return d.listed && !slices.ContainsFunc(d.values, func(value statement.Value) bool { return s.Node.Catalog.MayCarry(value, d.from) })
}

// MayDraw reports whether the statement may change the session's sequence values.
func (p *Plan) MayDraw() bool {
	facts, plans := p.State.Facts(p.Statement.Statement), []Plan{*p}
	d := p.State.drawsOf(facts, plans)
	return !onlyReads(facts, plans) && (!d.listed || len(d.from) > 0)
}

// setsAlike reports whether each run overwrites what the setval() of an earlier run has left. That holds if only the client's own queries
// call it, without a condition or a lock, and read no sequence.
func (s *State) setsAlike(facts graph.Facts, plans []Plan) bool {
	if len(plans) == 0 || !setsBlindly(facts) {
		return false
	}
	return !slices.ContainsFunc(plans, func(p Plan) bool {
		rest := p.Body
		rest.Calls = slices.DeleteFunc(slices.Clone(rest.Calls), func(name string) bool { return name == "setval" })
		rest.Fields = slices.DeleteFunc(slices.Clone(rest.Fields), func(name string) bool { return name == "setval" })
		if s.Node.Catalog.Of(rest).Session&graph.SetsValue != 0 || p.Timing != statement.Direct || s.private.stored.any || s.Block.defined.any {
			return true
		}
		return p.Body.Commands&statement.SetsSequence != 0 && (p.Kind != statement.Read ||
			graph.Mentions(&rest, "where", "having", "case", "and", "or", "last_value", "pg_sequence_last_value"))
	})
}

// noteSession records what code with the given facts leaves in the session for later statements.
func (s *State) noteSession(facts graph.Facts) {
	s.uses, s.Block.uses = s.uses|facts.Session, s.Block.uses|facts.Session
	s.Block.descriptors = s.Block.descriptors || facts.Session&graph.OpensDescriptor != 0 || facts.May(0)
}
