package engine

import (
	"context"
	"fmt"
	"slices"
	"time"

	"mtm"
	"mtm/coordinator"
)

// confirmRounds bounds Confirm to about a day.
const confirmRounds = 1500

// AskFunc returns what the other nodes in reach know of a transaction, as coordinator.Node.Outcome does.
type AskFunc func(context.Context, mtm.GID) string

// Confirm asks the other nodes about each transaction that the start presumed committed, until one knows it, and reports those that they
// aborted. It returns nil when all are settled.
func (l *Ledger) Confirm(ctx context.Context, presumed []mtm.GID, ask AskFunc) error {
	for round := 1; len(presumed) > 0 && round <= confirmRounds; round++ {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(mtm.Backoff(time.Second, time.Minute, round)):
		}
		presumed = slices.DeleteFunc(presumed, func(gid mtm.GID) bool {
			outcome := ask(ctx, gid)
			if outcome == coordinator.OutcomeAborted {
				l.incident(fmt.Sprintf("prepared transaction %v was ended on a direct connection, and counts as committed on this node, "+
					"but the cluster aborted it", gid))
			}
			return outcome == coordinator.OutcomeAborted || outcome == coordinator.OutcomeCommitted
		})
	}
	return nil
}
