package engine

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"mtm"
	"mtm/coordinator"
	"mtm/internal/base/retry"
	"mtm/internal/node/localpg"
	"mtm/logrep"
)

// upgrading keeps clients away while the schema mtm is that of an older mtmd: the gateway calls functions that it may lack. The node
// takes part in the cluster meanwhile, since the upgrade may have to wait for a prepared transaction.
type upgrading struct{ on atomic.Bool }

var errUpgrading = mtm.NotOnline(mtm.StatusRecovery, "Its schema mtm is being upgraded; the log of mtmd shows what the upgrade is waiting for.")

var taskUpgrade = retry.Task{
	Failure: "could not upgrade schema mtm yet", Level: slog.LevelWarn, Slow: true,
	Hint: "The node serves no client until it can. End the sessions that hold locks in schema mtm, or remove the other cause.",
}

// run repeats attempt until it succeeds, and then lets clients in. Attempts take turns with recovery, which may need the new schema.
func (u *upgrading) run(ctx context.Context, attempt func(context.Context) error, recoverer *logrep.Recoverer, log *slog.Logger) error {
	defer taskUpgrade.Succeeded(log)
	for {
		err := recoverer.Between(func() error { return attempt(ctx) })
		if err == nil {
			log.Info("upgraded schema mtm")
			u.on.Store(false)
			return nil
		}
		taskUpgrade.Failed(log, err)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(localpg.Retry): // recovery's turn, which retry.Pause could cut to nothing
		}
	}
}

// lease is the lease that clients are served under, given the core's.
func (u *upgrading) lease(end uint64) uint64 {
	if u.on.Load() {
		return 0
	}
	return end
}

// status is what the node reports, given the core's.
func (u *upgrading) status(s coordinator.Status) coordinator.Status {
	if u.on.Load() && s.Status == mtm.StatusOnline {
		s.Status, s.LeaseEnd = mtm.StatusRecovery, 0
	}
	return s
}

// refusal is what clients are told, given what they would be told otherwise.
func (u *upgrading) refusal(other *mtm.Error) *mtm.Error {
	if other == nil && u.on.Load() {
		return errUpgrading
	}
	return other
}
