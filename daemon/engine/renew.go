package engine

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/coordinator"
	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
	"mtm/internal/process/retry"
)

var taskSlot = retry.Task{
	Failure: "this node has no slot, and takes no writes", Level: slog.LevelError, Slow: true,
	Hint: "A new slot needs room in max_replication_slots, and the end of all open and prepared transactions. End those in pg_prepared_xacts with " +
		"COMMIT PREPARED or ROLLBACK PREPARED, through the gateway of any member. With one writer, connect with application_name=mtm_admin. " +
		"If the gateways do not know one, restart this node's mtmd.",
}

// slotPatience is how long clients' open transactions may block the recreation of a lost replication slot before they are aborted.
const slotPatience = time.Second

// slotReminder is the least time between two further aborts, while the creation of the slot keeps waiting. A statement that looks like a read
// may begin to write after the first.
const slotReminder = 10 * time.Second

var errSlotRecreating = mtm.NotOnline(mtm.StatusRecovery, "Its replication slot is being recreated, which requires all open transactions to end.")

// renewer carries out coordinator.Recapture, with one attempt for each. The state machine decides when another is due.
type renewer struct {
	renew  func(context.Context) ([]mtm.GID, error)
	post   func(coordinator.Event)
	endAll func(*mtm.Error) // aborts the transactions of all clients
	log    *slog.Logger
	wants  chan struct{}

	noSlot   atomic.Bool // coordinator.Status.NoSlot
	patience *time.Timer // only the event loop touches it
}

func (r *renewer) want() {
	wake(r.wants)
}

// slotLost implements logrep.Config.SlotLost.
func (r *renewer) slotLost(cause error) {
	if !r.noSlot.Load() {
		r.log.Error("this node cannot capture its transactions, and takes no writes until it can", logkey.Error, cause)
	}
	r.post(coordinator.SlotLost{})
}

// follow takes each new value of coordinator.Status.NoSlot, and calls endAll when a loss has lasted for slotPatience.
func (r *renewer) follow(noSlot bool) {
	switch was := r.noSlot.Swap(noSlot); {
	case noSlot && !was:
		r.patience = time.AfterFunc(slotPatience, func() { r.endAll(errSlotRecreating) })
	case !noSlot && r.patience != nil:
		r.patience.Stop()
	}
}

// run works until ctx ends.
func (r *renewer) run(ctx context.Context) error {
	var waitingSince time.Time // zero: the last attempt has not timed out
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-r.wants:
		}
		prepared, err := r.renew(ctx)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err == nil:
			taskSlot.Succeeded(r.log)
		case r.noSlot.Load():
			taskSlot.Failed(r.log, err)
		default:
			r.log.Warn("could not recreate the slot; commits may be delayed", logkey.Error, err)
		}
		switch pg, _ := errors.AsType[*pgconn.PgError](err); {
		case pg == nil || pg.Code != mtm.CodeQueryCanceled || !r.noSlot.Load():
			waitingSince = time.Time{}
		case waitingSince.IsZero():
			waitingSince = time.Now()
		case time.Since(waitingSince) > slotReminder:
			waitingSince = time.Now()
			r.endAll(errSlotRecreating)
		}
		r.post(coordinator.Recaptured{Prepared: prepared, Failed: err != nil})
	}
}
