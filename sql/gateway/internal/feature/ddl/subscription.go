package ddl

import (
	"context"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// trySubscription first tries a CREATE SUBSCRIPTION without its replication slot, and rolls that back. mtm.check_subscription can refuse the
// statement only after it has run, and no rollback drops the slot, which would retain the publisher's WAL for ever. Inside a transaction block
// no such test is needed, because PostgreSQL creates no slot there.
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
		// The CREATE SUBSCRIPTION above was only a test, rolled back, of whether mtm refuses the subscription. It was not refused or cancelled, so
		// the client's own statement runs next, and raises any other error itself.
		return plan.ErrDeclined
	})
}
