package plan

import (
	"slices"

	"mtm/sql/gateway/internal/graph"
	"mtm/sql/statement"
)

// All nodes share the values of an unstepped sequence, so the other nodes must learn of a draw even if its transaction does not commit (package
// schema, untold.sql).

const unstepped = graph.Shared | graph.Dense

// maxDrawParts bounds Unstepped.parts. Code that needs more counts as drawing from any sequence.
const maxDrawParts = 256

// Unstepped lists the unstepped sequences from which code may draw. It errs towards too many.
type Unstepped struct {
	// Traits has graph.Shared and graph.Dense, as far as there are such sequences among them. It is 0 if the list is empty.
	Traits graph.Traits
	Any    bool // the code does not show which they are
	parts  []*graph.Reach
}

// Add makes u cover more too.
func (u *Unstepped) Add(more Unstepped) {
	u.Traits, u.Any = u.Traits|more.Traits, u.Any || more.Any
	for _, part := range more.parts {
		u.addPart(part)
	}
}

func (u *Unstepped) addPart(part *graph.Reach) {
	u.Traits |= part.Traits & unstepped
	if len(u.parts) == maxDrawParts {
		u.Any = true
	} else if !slices.Contains(u.parts, part) {
		u.parts = append(u.parts, part)
	}
}

// Sequences returns the OIDs of those that the code shows. Some may repeat, or be stepped.
func (u *Unstepped) Sequences() (oids []uint32) {
	for _, part := range u.parts {
		oids = append(oids, part.Sequences...)
	}
	return oids
}

// Unstepped returns the unstepped sequences from which st may draw.
func (s *State) Unstepped(st Statement) (found Unstepped) {
	known := s.Node.Catalog
	if !known.Any(unstepped) || !runsCode(st.Statement) && st.Kind != statement.Unknown {
		return found
	}
	code := st.Body
	if st.Kind == statement.Read { // see riskOf
		code.Written, code.Changed = nil, nil
	}
	unlisted := s.addDraws(&found, &code, st.Kind != statement.Read)
	if st.Timing == statement.Prepared {
		unlisted = s.addDraws(&found, &s.prepared.code, false) || unlisted || s.hidesPrepared
	}
	for _, kept := range []*keptCode{&s.private.stored, &s.Block.defined} {
		unlisted = kept.any && s.addDraws(&found, &kept.code, false) || unlisted
	}
	for _, oid := range st.Types {
		if reach := known.Reach(graph.Node{Kind: graph.Type, OID: oid}); reach.Traits&unstepped != 0 {
			found.addPart(reach)
		}
	}
	if found.Any = found.Any || unlisted || st.Kind == statement.Unknown; found.Any {
		for _, trait := range []graph.Traits{graph.Shared, graph.Dense} {
			if known.Any(trait) {
				found.Traits |= trait
			}
		}
	}
	return found
}

// addDraws adds what code names to found, and reports whether it may also draw from a sequence that it does not name. writes is true if the
// code may write although its effects do not say so.
func (s *State) addDraws(found *Unstepped, code *statement.Code, writes bool) (unlisted bool) {
	facts := graph.Own(code)
	var named []*graph.Reach // these draw only if the code calls nextval() on them
	graph.Roots(code, func(n graph.Node, _ bool) {
		reach := s.Node.Catalog.Reach(n)
		facts = facts.And(reach.Facts)
		switch {
		case reach.Traits&unstepped == 0, useOf(n, code) == updates:
		case n.Kind == graph.Fill, reach.May(statement.Writes):
			found.addPart(reach)
		default:
			named = append(named, reach)
		}
	})
	sets := facts.Commands&statement.SetsSequence != 0
	if sets || facts.May(statement.Draws) {
		found.Add(Unstepped{parts: named})
	}
	return facts.Runs(statement.Unlisted|statement.ReadsComputed) && (writes || sets || facts.All()&(statement.Draws|statement.Writes) != 0)
}

// drawsShared reports whether st may draw a value that a transaction on another node gets too.
func (s *State) drawsShared(st Statement) bool {
	return s.Node.Catalog.Any(graph.Shared) && s.Unstepped(st).Traits&graph.Shared != 0
}
