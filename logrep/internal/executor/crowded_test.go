package executor

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBusySessionsShareABoundOnPreparedStatements(t *testing.T) {
	busy, other, small := &Session{nstmt: sharedStmts / 2}, &Session{nstmt: sharedStmts * 2 / 3}, &Session{nstmt: ownStmts}
	t.Cleanup(func() { busy.share(0); small.share(0) })
	require.False(t, busy.crowded())
	require.True(t, other.crowded())
	require.False(t, busy.crowded(), "the other has dropped its statements")
	busy.nstmt = sharedStmts - ownStmts/2
	require.False(t, busy.crowded())
	require.False(t, small.crowded(), "each may keep its own")
	require.True(t, busy.crowded())
}
