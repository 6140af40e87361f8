package ddl

import (
	"context"

	"mtm"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// trySubscription has a CREATE SUBSCRIPTION tried without its slot first. mtm.check_subscription can refuse it only when it has run, and
// no rollback drops the slot, which would keep the publisher's WAL for ever. In a block, PostgreSQL creates none.
func trySubscription(p *plan.Plan) {
	if !p.Has(statement.Fires) || p.Where != plan.Outside || !p.Alone || p.State.ReadOnly.Current {
		return
	}
	text, ok := statement.WithoutSlot(p.Own())
	if !ok {
		return
	}
	p.Replace("CREATE SUBSCRIPTION", func(_ context.Context, c plan.Conn) *mtm.Error {
		_, e := c.Ask(plan.Once("BEGIN READ WRITE"), plan.Once(text).Flagged(plan.Silent))
		if c.Rollback(); e != nil && (e.Code == mtm.CodeNotSupported || e.Code == mtm.CodeQueryCanceled) {
			return plan.Bare(e)
		}
		return plan.ErrDeclined // the statement itself gives any other error
	})
}
