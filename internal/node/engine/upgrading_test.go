package engine

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm"
	"mtm/coordinator"
)

func TestNoClientIsServedUntilTheSchemaIsUpgraded(t *testing.T) {
	var u upgrading
	u.on.Store(true)
	online := coordinator.Status{Status: mtm.StatusOnline, LeaseEnd: 100}
	require.ErrorIs(t, u.run(t.Context(), func(context.Context) error { return context.Canceled }), context.Canceled)
	require.NoError(t, u.run(t.Context(), func(context.Context) error {
		require.Zero(t, u.lease(100))
		require.Equal(t, mtm.StatusRecovery, u.status(online).Status)
		require.Equal(t, errUpgrading, u.refusal(nil))
		require.Equal(t, ErrStopping, u.refusal(ErrStopping))
		return nil
	}))
	require.Equal(t, uint64(100), u.lease(100))
	require.Equal(t, online, u.status(online))
	require.Nil(t, u.refusal(nil))
}
