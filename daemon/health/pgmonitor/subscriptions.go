package pgmonitor

import (
	"context"

	"github.com/jackc/pgx/v5"

	"mtm/sql/schema"
)

func (mon *Monitor) lookAtSubscriptions(ctx context.Context, conn *pgx.Conn) error {
	names, err := mon.cfg.Subscriptions(ctx, conn)
	if err != nil {
		return err
	}
	var found []string
	if len(names) > 0 {
		found = []string{schema.SubscriptionsProblem + ": " + schema.ListNames(names) + ". " + schema.SubscriptionsFix}
	}
	mon.advisor.ofSubscriptions.note(raise(causeSubscription, found), mon.cfg.Log)
	return nil
}
