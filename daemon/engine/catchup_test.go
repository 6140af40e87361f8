package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/coordinator"
)

// TestTimeLeftFollowsThePace: of the last seconds, and of this donor.
func TestTimeLeftFollowsThePace(t *testing.T) {
	c := &catchUp{taken: func() (uint64, uint64) { return 10, 1000 }}
	now := time.Now()
	s := coordinator.Status{Donor: 2}
	c.note(now.Add(-time.Second), s) // the donor has yet to count
	s.Behind = 1_000_000
	c.note(now, s)
	require.Equal(t, Progress{Rows: 10_000}, c.now(s), "no pace yet")
	c.note(now.Add(time.Second), coordinator.Status{Donor: 2, Behind: 990_000})
	require.EqualValues(t, 10_000, c.now(s).Rate)
	for range 40 { // 10,000 bytes a second for 20 s, then 20,000
		now = now.Add(500 * time.Millisecond)
		s.Behind -= 5_000
		c.note(now, s)
	}
	require.Equal(t, Progress{Rows: 8_000, Rate: 10_000, Left: 80 * time.Second}, c.now(s))
	for range 40 {
		now = now.Add(500 * time.Millisecond)
		s.Behind -= 10_000
		c.note(now, s)
	}
	require.Equal(t, Progress{Rows: 4_000, Rate: 20_000, Left: 20 * time.Second}, c.now(s))
	s.Donor = 3
	c.note(now, s)
	require.Zero(t, c.now(s).Rate)
	s.Behind = 0
	require.Zero(t, c.now(s))
}
