package engine

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/coordinator"
	"mtm/coordinator/locks"
	"mtm/internal/mtm"
)

// askForMany asks for the most rows that a transaction may hold, of a manager that grants the even ones. After it has answered so many
// events, the client cancels.
func askForMany(t *testing.T, answered int) (answers []locks.Answer, largest int, kept map[mtm.LockTicket]bool, e *mtm.Error) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	events := make(chan coordinator.Event, mtm.MaxLockedRows)
	l := newLease(newClock(), time.Minute)
	l.extend(l.clock.now() + 600_000)
	c := newLockClient(func(ev coordinator.Event) { events <- ev }, l, nil)
	requests := make([]locks.Request, mtm.MaxLockedRows)
	for i := range requests {
		requests[i] = locks.Request{PID: 7, Key: mtm.LockKey{Row: mtm.RowID(i + 1)}, Try: true}
	}
	go func() {
		defer close(events)
		answers, e = c.awaitMany(ctx, requests)
	}()
	kept = map[mtm.LockTicket]bool{}
	for ev := range events {
		batch, ok := ev.(coordinator.LockBatch)
		require.True(t, ok)
		if largest, answered = max(largest, len(batch)), answered-1; answered < 0 {
			cancel()
		}
		for _, one := range batch {
			switch one := one.(type) {
			case coordinator.AcquireLock:
				if kept[one.Ticket] = true; answered >= 0 {
					c.answered(locks.Answer{Ticket: one.Ticket, Granted: one.Key.Row%2 == 0})
				}
			case coordinator.WithdrawLock:
				delete(kept, one.Ticket)
			}
		}
	}
	return answers, largest, kept, e
}

func TestManyLocksAreAskedForInSmallEvents(t *testing.T) {
	answers, largest, _, e := askForMany(t, mtm.MaxLockedRows)
	require.Nil(t, e)
	require.LessOrEqual(t, largest, mtm.MaxLockedRows/10)
	require.Len(t, answers, mtm.MaxLockedRows)
	for i, a := range answers {
		require.Equal(t, i%2 == 1, a.Granted, "row %d", i+1)
	}
}

func TestACancelWithdrawsTheLocksOfEarlierEvents(t *testing.T) {
	_, _, kept, e := askForMany(t, 3)
	require.NotNil(t, e)
	require.Equal(t, mtm.CodeQueryCanceled, e.Code)
	require.Empty(t, kept)
}
