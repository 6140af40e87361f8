package engine

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"mtm"
	"mtm/coordinator"
	"mtm/internal/base/retry"
	"mtm/internal/node/logkey"
)

var taskSlot = retry.Task{
	Failure: "this node still has no slot, and commits nothing", Level: slog.LevelError, Slow: true,
	Hint: "Remove the cause. A new slot needs room in max_replication_slots, and the end of all open and prepared transactions.",
}

// renewer carries out coordinator.Recapture.
type renewer struct {
	renew   func(context.Context) ([]mtm.GID, error)
	post    func(coordinator.Event)
	log     *slog.Logger
	wants   chan struct{}
	missing atomic.Bool   // there is no slot that can be read: coordinator.Config.NoSlot, coordinator.SlotLost
	losses  atomic.Uint64 // how often it came to that
}

func newRenewer(renew func(context.Context) ([]mtm.GID, error), post func(coordinator.Event), log *slog.Logger, missing bool) *renewer {
	r := &renewer{renew: renew, post: post, log: log, wants: make(chan struct{}, 1)}
	r.missing.Store(missing)
	return r
}

func (r *renewer) want() {
	wake(r.wants)
}

const slotRetry = 3 * time.Second

// run works until ctx ends. A slot that cannot be replaced keeps nobody out for long: the node is slow for a while. One that is missing has to be made.
func (r *renewer) run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-r.wants:
		}
		prepared, err := r.renew(ctx)
		for err != nil && r.missing.Load() && ctx.Err() == nil {
			taskSlot.Failed(r.log, err)
			select {
			case <-ctx.Done():
			case <-time.After(slotRetry):
				prepared, err = r.renew(ctx)
			}
		}
		taskSlot.Succeeded(r.log)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		r.missing.Store(false)
		if err != nil {
			r.log.Warn("could not recreate the slot; commits may be delayed", logkey.Error, err)
		}
		r.post(coordinator.Recaptured{Prepared: prepared, Failed: err != nil})
	}
}
