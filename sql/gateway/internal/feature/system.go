package feature

import (
	"context"
	"fmt"

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/plan"
)

// This file takes ALTER SYSTEM to all nodes if the setting changes results, such as TimeZone. PostgreSQL runs the statement in the client's
// session first, and so checks the privilege and the value.

// System handles a client's ALTER SYSTEM.
type System struct {
	plan.Passive
	Node mtm.NodeID
	// Watch is called before the statement runs.
	Watch func(context.Context) (api.ShareSettings, *mtm.Error)
}

// Statement implements plan.Feature. PostgreSQL itself refuses an ALTER SYSTEM that is not alone in its transaction.
func (f System) Statement(p *plan.Plan) {
	if !p.AltersSystem() || !p.Alone || p.Where != plan.Outside {
		return
	}
	text := p.Own()
	p.Replace("ALTER SYSTEM", func(ctx context.Context, c plan.Conn) *mtm.Error {
		share, e := f.Watch(ctx)
		if e != nil {
			return e
		}
		if _, e := c.Ask(plan.Once(text)); e != nil {
			return e
		}
		shared, e := share(context.WithoutCancel(ctx)) // a cancel request must not leave the change on one node
		if e == nil && !shared {
			c.Warn(SystemNotice(f.Node))
		}
		return e
	})
}

// SystemNotice tells a client that its ALTER SYSTEM has changed only this node.
func SystemNotice(node mtm.NodeID) *mtm.Error {
	return &mtm.Error{
		Code: mtm.CodeSuccess, Msg: fmt.Sprintf("ALTER SYSTEM has changed only node %d", node),
		Hint: "To change all nodes, use mtmctl config set or mtmctl config reset.",
	}
}
