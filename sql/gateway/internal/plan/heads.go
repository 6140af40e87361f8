package plan

import (
	"slices"

	"mtm/internal/contract/seqhead"
	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/statement"
)

// manySchemas is how many schemas a name may lead to before the session's search_path must tell which is meant.
const manySchemas = 2

// Heads are the sequences with a head that a statement may use.
type Heads struct {
	parts []graph.Heads
	// Altered has all sequences that a DDL statement may be about.
	Altered []uint32
}

// Heads returns them, as the cached catalog known has them. Code that computes the name of a table or sequence may use any, which counts while there are few.
func (p *Plan) Heads(known *catalog.Snapshot) (heads Heads) {
	add := func(code *statement.Code) {
		computes := code.Has(statement.DrawsComputed)
		graph.Roots(code, func(n graph.Node, _ bool) {
			if p.Kind == statement.DDL && n.Kind == graph.Use {
				n.Kind = graph.Fill // an ALTER TABLE may be about the sequences of its defaults
			}
			reached := known.Reach(n)
			if p.Kind == statement.DDL {
				heads.Altered = append(heads.Altered, reached.Sequences...)
			}
			if computes = computes || reached.DrawsAny; len(reached.Heads) > 0 && useOf(n, code) != updates {
				heads.parts = append(heads.parts, reached.Heads)
			}
		})
		if computes {
			heads.parts = append(heads.parts, known.FewHeads())
		}
	}
	if add(&p.Body); p.Timing == statement.Prepared {
		add(&p.State.prepared.code)
	}
	return heads
}

// Crowded reports whether a name leads to many schemas, as with one for each tenant.
func (h Heads) Crowded() bool {
	return slices.ContainsFunc(h.parts, func(part graph.Heads) bool { return len(part) > manySchemas })
}

// On lists them. Of a name that leads to many schemas, only those count that are on path, or that code names.
func (h Heads) On(path []string, code *statement.Code) (heads []seqhead.Head) {
	for _, part := range h.parts {
		if len(part) <= manySchemas {
			for _, some := range part {
				heads = append(heads, some...)
			}
			continue
		}
		for _, schema := range slices.Concat(path, code.Names, code.Targets) {
			heads = append(heads, part[schema]...)
		}
	}
	slices.SortFunc(heads, func(a, b seqhead.Head) int { return int(a.Sequence) - int(b.Sequence) })
	return slices.Compact(heads)
}

// Sets returns the sequences on which a DO block or a function of the statement may call PostgreSQL's setval(). all is true if that may be any.
func (p *Plan) Sets() (sequences []uint32, all bool) {
	sets := p.Body.Commands&statement.Anonymous != 0 && p.Body.Commands&statement.SetsSequence != 0
	all = sets && p.Has(statement.SetsComputed)
	graph.Roots(&p.Body, func(n graph.Node, _ bool) {
		reached := p.State.Node.Catalog.Reach(n)
		// A view or an SQL-standard body has no text that would show the sequence. The statement's own calls become mtm.setval.
		parsed := reached.Commands&statement.SetsSequence != 0 && !reached.SetsInCode && n.Name != "setval"
		sets, all = sets || reached.SetsInCode || parsed, all || reached.SetsAny || parsed
		sequences = append(sequences, reached.Sequences...)
	})
	if !sets {
		return nil, false
	}
	return sequences, all || p.State.Block.Defines()
}
