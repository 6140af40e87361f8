package session

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/sql/gateway/internal/wire"
)

// A session that has lost must not win the same conflict while its locks are still to be seen.
func TestStandingTellsOfAnAbort(t *testing.T) {
	w := newWorld()
	query := func(sql string) {
		w.FromClient(wire.AppendQuery(nil, sql))
		w.settle(func() bool { return false })
	}
	query("begin; insert into t values (1)")
	require.False(t, w.Standing().Aborted)
	require.Zero(t, w.Standing().Retreated)

	require.True(t, w.abort())
	require.True(t, w.Standing().Aborted)

	w.settle(func() bool { return false })
	require.False(t, w.Standing().Aborted, "its locks are gone")
	require.Equal(t, w.now, w.Standing().Retreated)
}
