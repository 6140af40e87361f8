package drawn

import (
	"context"
	"slices"

	"mtm"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// Heads asks other nodes for the head of a sequence: its first values, which one node counts through as one server would (package schema,
// heads.sql). file is graph.Object.File.
type Heads interface {
	// HasAsked reports whether AskForHead has nothing to do. It does not block.
	HasAsked(seq, file uint32) bool
	// AskForHead returns when this node owns the head, or the owner has made way, or neither can be had.
	AskForHead(ctx context.Context, seq, file uint32)
}

var reopenHeads = plan.Declare("reopen_heads", "SELECT mtm.reopen_heads()")

// planHeads gives this node the heads of the sequences that a TRUNCATE restarts, for which no event trigger fires. It also asks for those from
// which a statement is about to draw.
func (f *Feature) planHeads(p *plan.Plan) {
	known := p.State.Node.Catalog
	if p.Action != plan.Send || p.Kind == statement.DDL {
		return
	}
	if p.Where.Open() && p.Kind == statement.Write && graph.Mentions(&p.Body, "truncate") && graph.Mentions(&p.Body, "restart") {
		p.After = append(p.After, reopenHeads)
	}
	if f.Heads == nil || !known.Any(graph.Head) {
		return
	}
	for _, seq := range known.LikelyDraws(&p.Body) {
		o := known.Object(seq)
		asks := o.Traits&graph.Parked != 0 && !f.Heads.HasAsked(seq, o.File)
		p.Thrifty = p.Thrifty || asks || o.Traits&(graph.Head|graph.Parked) == graph.Head
		if asks && p.Where.Open() {
			p.Before = slices.Insert(p.Before, 0, plan.Step{Job: func(ctx context.Context, _ plan.Conn) *mtm.Error {
				f.Heads.AskForHead(ctx, seq, o.File)
				return nil
			}})
		}
	}
}
