package gateway

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLostConflictsAreLoggedAtABoundedRate(t *testing.T) {
	limit, now, lines, counted := newLossLimit(), time.Unix(1000, 0), 0, int64(0)
	lose := func(after time.Duration) {
		now = now.Add(after)
		if suppressed, admitted := limit.admit(now); admitted {
			lines, counted = lines+1, counted+1+suppressed
		}
	}
	for range 3000 {
		lose(10 * time.Millisecond)
	}
	require.InDelta(t, lossBurst+30, lines, 1)
	lose(time.Second)
	require.Equal(t, int64(3001), counted)
}
