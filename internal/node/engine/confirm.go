package engine

import (
	"context"
	"fmt"
	"slices"
	"time"

	"mtm"
	"mtm/coordinator"
)

// confirmRounds is how often, at most, the other nodes are asked for the outcomes of the transactions that startup took for committed, because they
// were no longer prepared and the journal had no abort for them (Ledger.Confirm). That many rounds take about a day.
const confirmRounds = 1500

// AskFunc asks the reachable other nodes for a transaction's outcome. It returns "committed", "aborted", "in progress", or "" if that is unknown.
type AskFunc func(context.Context, mtm.GID) string

// Confirm asks the other nodes about each transaction that startup presumed committed, until one of them knows its outcome. It reports an
// incident for each that the cluster aborted. It returns nil when all outcomes are known, or after confirmRounds.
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
