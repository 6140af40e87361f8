package engine

import (
	"context"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/coordinator"
	"mtm/internal/mtm"
	"mtm/logrep"
	"mtm/logrep/applymissed"
)

func TestNoClientIsServedUntilTheSchemaIsUpgraded(t *testing.T) {
	var u upgrading
	done := u.begin(true)
	online := coordinator.Status{Status: mtm.StatusOnline, LeaseEnd: 100}
	recoverer, log := applymissed.NewRecoverer(logrep.Config{}, nil), slog.New(slog.DiscardHandler)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, u.run(ended, context.Context.Err, recoverer, log), context.Canceled)
	require.NoError(t, u.run(t.Context(), func(context.Context) error {
		require.Zero(t, u.lease(100))
		require.Equal(t, mtm.StatusRecovery, u.status(online).Status)
		require.Equal(t, errUpgrading, u.refusal(nil))
		require.Equal(t, ErrStopping, u.refusal(ErrStopping))
		return nil
	}, recoverer, log))
	<-done
	require.Equal(t, uint64(100), u.lease(100))
	require.Equal(t, online, u.status(online))
	require.Nil(t, u.refusal(nil))
}
