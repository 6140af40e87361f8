package engine

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"mtm/coordinator"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/process/retry"
	"mtm/logrep/applymissed"
)

// upgrading refuses clients while the SQL schema mtm is still that of an older mtmd, because the gateway calls functions that the schema may
// lack. The node takes part in the cluster meanwhile, since the upgrade may have to wait for a prepared transaction.
type upgrading struct {
	done atomic.Pointer[chan struct{}] // nil unless an upgrade is due
}

func (u *upgrading) due() bool { return u.done.Load() != nil }

// begin returns a channel that run closes, or nil if no upgrade is due.
func (u *upgrading) begin(due bool) <-chan struct{} {
	if !due {
		u.done.Store(nil)
		return nil
	}
	done := make(chan struct{})
	u.done.Store(&done)
	return done
}

var errUpgrading = mtm.NotOnline(mtm.StatusRecovery, "Its schema mtm is being upgraded; the log of mtmd shows what the upgrade is waiting for.")

var taskUpgrade = retry.Task{
	Failure: "could not upgrade schema mtm yet", Level: slog.LevelWarn, Slow: true,
	Hint: "The node serves no client until it can. End the sessions that hold locks in schema mtm, or remove the other cause.",
}

// run calls attempt until the upgrade of the SQL schema mtm succeeds, and then admits clients. Each attempt suspends the replay of commits that this
// node missed while it was down: the replay may need the new schema, but terminates any session whose locks block it.
func (u *upgrading) run(ctx context.Context, attempt func(context.Context) error, recoverer *applymissed.Recoverer, log *slog.Logger) error {
	defer taskUpgrade.Succeeded(log)
	for {
		err := recoverer.Between(func() error { return attempt(ctx) })
		if err == nil {
			log.Info("upgraded schema mtm")
			close(*u.done.Swap(nil))
			return nil
		}
		taskUpgrade.Failed(log, err)
		select {
		case <-ctx.Done():
			return ctx.Err()
		// An attempt to upgrade the schema suspends the replay of missed commits, so leave the replay a fixed time to run. The jittered pause of
		// retry.Pause could be close to zero.
		case <-time.After(localpg.Retry):
		}
	}
}

// lease returns the end of the read lease that applies to clients: the state machine's value end, or 0 (no lease) during a schema upgrade.
func (u *upgrading) lease(end uint64) uint64 {
	if u.due() {
		return 0
	}
	return end
}

// status returns the status that the node publishes: the state machine's status s, but "recovery" in place of "online" during a schema upgrade.
func (u *upgrading) status(s coordinator.Status) coordinator.Status {
	if u.due() && s.Status == mtm.StatusOnline {
		s.Status, s.LeaseEnd = mtm.StatusRecovery, 0
	}
	return s
}

// refusal returns the error for clients: other if it is not nil, or else errUpgrading during a schema upgrade.
func (u *upgrading) refusal(other *mtm.Error) *mtm.Error {
	if other == nil && u.due() {
		return errUpgrading
	}
	return other
}
