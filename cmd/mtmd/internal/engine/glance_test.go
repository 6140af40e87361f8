package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestGlanceTrustsOnlyClocksThatAgree(t *testing.T) {
	const ms = time.Millisecond
	r := reading{ms: 1000}
	require.True(t, r.surelyBefore(100*ms, 100*ms, 1250))
	require.False(t, r.surelyBefore(249*ms, 249*ms, 1250), "too close to tell")
	require.False(t, r.surelyBefore(100*ms, time.Hour, 1250), "the machine has slept")
	require.False(t, r.surelyBefore(100*ms, -time.Hour, 1250), "the wall clock was set back, which may hide a sleep")
	require.False(t, r.surelyBefore(100*ms, 100*ms, 0), "no lease")

	var g glance
	c := newClock()
	for range 3 {
		require.True(t, g.before(c, c.now()+3_600_000))
		require.False(t, g.before(c, c.now()))
	}
}
