package session

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm"
)

// TestTurnsFollowThePaceOfCommits: a turn is a few commits, on a fast machine and, up to a limit, on a slow one.
func TestTurnsFollowThePaceOfCommits(t *testing.T) {
	var p Pace
	for _, c := range []struct{ commit, quiet, limit time.Duration }{
		{0, yieldQuiet, yieldMax},
		{4 * time.Millisecond, yieldQuiet, yieldMax},
		{30 * time.Millisecond, 60 * time.Millisecond, 300 * time.Millisecond},
		{time.Minute, 10 * yieldQuiet, 5 * yieldMax},
	} {
		for range 1000 {
			p.Commit = p.After(c.commit)
		}
		quiet, limit := p.Turn()
		require.InDelta(t, c.quiet, quiet, float64(time.Millisecond))
		require.InDelta(t, c.limit, limit, float64(time.Millisecond))
		require.InDelta(t, min(max(c.commit, 20*time.Millisecond), 500*time.Millisecond), p.slow(20*time.Millisecond), float64(time.Millisecond))
	}
	require.LessOrEqual(t, 5*yieldMax, time.Second, "nobody waits long for others, whatever they do")
}

func TestWaitsForOneWinnerAddUp(t *testing.T) {
	var a awaitedWinner
	now := time.Unix(1, 0)
	holder := mtm.Winner{LockOwner: mtm.LockOwner{Node: 2, PID: 7}, Began: 1, Advisory: true}
	require.Zero(t, a.begin(holder, now))
	now = now.Add(time.Second)
	holder.Began++
	require.Equal(t, time.Second, a.begin(holder, now))
	holder.PID++
	require.Zero(t, a.begin(holder, now))
}
