package nodestate

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLargeAppliesWaitForTheWalsenderWithinBounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the clock is fake
		var b Backlog
		var p Pacer
		waited := func(worked time.Duration, bytes int) time.Duration {
			time.Sleep(worked)
			start := time.Now()
			p.Step(&b, bytes)
			return time.Since(start)
		}
		b.SetBehind(true)
		require.Zero(t, waited(time.Second, paceAfter-1), "a small apply")
		require.Empty(t, b.Wanted())
		require.Zero(t, waited(time.Second, 1))
		require.Len(t, b.Wanted(), 1)

		require.Equal(t, 24*time.Millisecond, waited(12*time.Millisecond, paceEvery), "a walsender that never catches up")
		require.Equal(t, paceLeast, waited(0, paceEvery))
		require.Equal(t, paceLimit, waited(time.Hour, paceEvery))
		p.Hurried = func() bool { return true }
		require.Zero(t, waited(time.Hour, paceEvery))
		p.Hurried = nil
		require.Equal(t, paceMost, waited(time.Hour, 100*paceEvery), "a large statement")
		require.Zero(t, waited(time.Second, paceEvery-1))

		time.AfterFunc(pacePoll+1, func() { b.SetBehind(false) })
		require.Equal(t, 2*pacePoll, waited(0, 1), "one that does")
		require.Zero(t, waited(time.Second, paceEvery))
	})
}
