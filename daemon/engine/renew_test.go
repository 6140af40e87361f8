package engine

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/coordinator"
	"mtm/internal/mtm"
)

// The state machine repeats a renewal that fails, and needs the prepared transactions to roll back those that are in the way.
func TestEachRenewalIsOneAttemptWithOneAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		prepared, answers := []mtm.GID{{Origin: 1, Gen: 1, Seq: 7}}, make(chan coordinator.Event, 10)
		results := []error{errors.New("no slot is free"), nil}
		r := &renewer{post: func(ev coordinator.Event) { answers <- ev }, log: slog.New(slog.DiscardHandler), wants: make(chan struct{}, 1)}
		r.renew = func(context.Context) (_ []mtm.GID, err error) {
			err, results = results[0], results[1:]
			return prepared, err
		}
		r.noSlot.Store(true)
		done := make(chan error, 1)
		go func() { done <- r.run(ctx) }()
		for _, failed := range []bool{true, false} {
			r.want()
			require.Equal(t, coordinator.Recaptured{Prepared: prepared, Failed: failed}, <-answers)
			time.Sleep(time.Minute)
			require.Empty(t, answers)
		}
		cancel()
		<-done
	})
}

func TestClientsTransactionsAreEndedOnlyIfALossLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ended atomic.Int32
		r := &renewer{endAll: func(*mtm.Error) { ended.Add(1) }}
		for _, noSlot := range []bool{true, false, true, false} {
			r.follow(noSlot)
			time.Sleep(slotPatience * 3 / 4)
		}
		require.Zero(t, ended.Load())
		for range 3 {
			r.follow(true)
			time.Sleep(2 * slotPatience)
			require.EqualValues(t, 1, ended.Load())
		}
	})
}
