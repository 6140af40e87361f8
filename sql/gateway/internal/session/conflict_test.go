package session

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

func TestASlowStatementFollowsThePaceOfCommits(t *testing.T) {
	var p Pace
	for _, commit := range []time.Duration{0, 4 * time.Millisecond, 30 * time.Millisecond, time.Minute} {
		for range 1000 {
			p.Commit = p.After(commit)
		}
		require.InDelta(t, min(max(commit, 20*time.Millisecond), 500*time.Millisecond), p.slow(20*time.Millisecond), float64(time.Millisecond))
	}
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
