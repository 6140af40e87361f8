package engine

import (
	"context"
	"sync/atomic"

	"mtm"
	"mtm/coordinator"
)

// upgrading keeps clients away while the schema mtm is that of an older mtmd: the gateway calls functions that it may lack. The node
// takes part in the cluster meanwhile, since the upgrade may have to wait for a prepared transaction.
type upgrading struct{ on atomic.Bool }

var errUpgrading = mtm.NotOnline(mtm.StatusRecovery, "Its schema mtm is being upgraded; the log of mtmd shows what the upgrade is waiting for.")

// run lets clients in once upgrade has succeeded.
func (u *upgrading) run(ctx context.Context, upgrade func(context.Context) error) error {
	err := upgrade(ctx)
	u.on.Store(err != nil)
	return err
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
