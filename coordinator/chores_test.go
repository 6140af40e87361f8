package coordinator

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

// A sync of its own would be a fifth in the row of a commit that arrives meanwhile.
func TestChoresShareTheSyncsOfAClientThatPauses(t *testing.T) {
	s := newStage(t, 3, Config{OneTrip: true, SlowAfter: 100})
	const pause = 600
	for n := 1; n <= 4; n++ {
		gid := fmt.Sprintf(" gid=mtm-1-1-%d", n)
		s.script("permit node=1"+gid, "prepared node=1"+gid, "captured node=1"+gid, "deliver all", "applied node=2"+gid, "applied node=3"+gid, "deliver all",
			"finished node=1"+gid, "finished node=2"+gid, "finished node=3"+gid, "deliver all", "probed node=1", "probed node=2", "probed node=3")
		if during := s.take(); n > 1 {
			require.Contains(t, during, "2: persist reserve", "a probe")
		}
		s.elapse([]string{"1", "2", "3"}, s.now+pause)
		require.NotContains(t, s.take(), "persist")
	}
	s.elapse([]string{"1", "2", "3"}, s.now+choresWait)
	require.Contains(t, s.take(), "2: persist reserve", "without commits, probes go on")
}
