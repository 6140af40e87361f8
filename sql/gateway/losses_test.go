package gateway

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLostConflictsAreLoggedAtABoundedRate(t *testing.T) {
	var limit lossLimit
	start, lines, counted := time.Unix(1000, 0), 0, 0
	const losses = 3000
	for i := range losses + 1 { // the last one begins a fourth period
		if suppressed, admitted := limit.admit(start.Add(3 * lossPeriod * time.Duration(i) / losses)); admitted {
			lines, counted = lines+1, counted+1+suppressed
		}
	}
	require.Equal(t, 3*lossLines+1, lines)
	require.Equal(t, losses+1, counted)
}
