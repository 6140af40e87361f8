package engine

import (
	"context"
	"fmt"
	"slices"
	"time"

	"mtm/coordinator"
	"mtm/internal/mtm"
)

// confirmRounds is how often, at most, the other nodes are asked to confirm a commit that startup has only inferred, from the transaction being no
// longer prepared and having no abort in the journal. After that many rounds, about a day, the commit stays unchecked.
const confirmRounds = 1500

// AskFunc asks the reachable other nodes for a transaction's outcome. It returns "committed", "aborted", "in progress", or "" if that is unknown.
type AskFunc func(context.Context, mtm.GID) string

// Confirm asks the other nodes for the outcome of each transaction that startup presumed committed, because it was no longer prepared. If the cluster
// aborted one, it warns the operator that the nodes' data may differ. It returns nil when all outcomes are known, or after confirmRounds.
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
