package feature

import (
	"context"
	"fmt"
	"strings"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// This file notifies a client whose session was routed to the leader that its maintenance command, such as VACUUM, ran only on the leader,
// and not on the node that the client connected to.

// OneNode sends a notice that a maintenance command ran only on this node. It is for sessions that another node has forwarded to this one, the
// leader.
type OneNode struct {
	plan.Passive
	Node mtm.NodeID
}

// Statement implements plan.Feature.
func (f OneNode) Statement(p *plan.Plan) {
	if p.Kind != statement.Local || !p.Has(statement.Maintains) || p.Has(statement.Everywhere) {
		return
	}
	earlier, verb := p.Finally, strings.ToUpper(p.Verb)
	p.Finally = func(ctx context.Context, c plan.Conn) *mtm.Error {
		if !c.State().Undone {
			c.Warn(&mtm.Error{
				Code: mtm.CodeSuccess, Msg: fmt.Sprintf("%s has run only on node %d, the leader", verb, f.Node),
				Hint: "To run it on other nodes, use mtmctl maintain, or connect with options='-c mtm.route=local'.",
			})
		}
		if earlier == nil {
			return nil
		}
		return earlier(ctx, c)
	}
}
