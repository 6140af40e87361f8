package forcequorum

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/coordinator"
	"mtm/daemon/engine"
	"mtm/internal/mtm"
)

func TestARefereeOfAnotherEpochIsAProblem(t *testing.T) {
	status := &coordinator.Status{Status: mtm.StatusOnline, Generation: mtm.Generation{Num: mtm.EpochSize + 3, Configured: mtm.Nodes(2)}}
	for floor, want := range map[uint64]string{5: "has not recorded", 2 * mtm.EpochSize: "no grant"} {
		problems := refereeProblems(status, &engine.RefereeReport{Reachable: true, Floor: floor})
		require.Len(t, problems, 1)
		require.Contains(t, problems[0].Message, want)
	}
	require.Empty(t, refereeProblems(status, &engine.RefereeReport{Reachable: true, Floor: mtm.EpochSize}))
	require.Empty(t, refereeProblems(status, &engine.RefereeReport{}), "one that is down has a warning of its own")
}
