package capture

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
)

func TestExpectWakesTheWalsender(t *testing.T) {
	c := NewCapture(postgres.Config{DSN: "unused"}, pgtest.NewSink())
	gid := mtm.GID{Origin: 1, Gen: 1, Seq: 1}
	start := time.Now()
	require.Equal(t, start.Add(time.Second), c.due(start), "nothing expected: the usual interval")
	c.Expect(gid)
	require.LessOrEqual(t, c.due(start).Sub(start), 100*time.Millisecond)
	var waits []time.Duration
	for range 12 { // each update doubles the wait
		due := c.expected[gid].due
		c.postpone(due)
		waits = append(waits, c.expected[gid].due.Sub(due))
	}
	require.Equal(t, 2*expectFirst, waits[0])
	require.Equal(t, expectMax, waits[11])
	c.decoded(gid)
	c.Expect(gid) // came after the fact
	require.Empty(t, c.expected)
	for i := range uint64(3 * recentGIDs) { // memory is bounded
		c.decoded(mtm.GID{Origin: 1, Gen: 1, Seq: i})
	}
	require.Len(t, c.recent, recentGIDs)
}
