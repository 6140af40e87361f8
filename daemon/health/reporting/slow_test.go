package reporting

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/coordinator"
	"mtm/internal/mtm"
)

func TestCommitsThatHangAreAProblem(t *testing.T) {
	s := statusOf(mtm.StatusOnline, 1, mtm.Nodes(1, 2, 3), mtm.Nodes(1, 2, 3))
	s.Stall = coordinator.Stall{Millis: 3000, For: mtm.Nodes(2, 3)}
	problems := reporterOf(t, s).Report().Problems
	require.Len(t, problems, 1)
	require.Equal(t, "commits hang: they have waited 3 s for nodes 2,3", problems[0].Message)

	var hang lingeringHang
	now := time.Now()
	require.Equal(t, problems, hang.keep(now, problems))
	require.Equal(t, problems, hang.keep(now.Add(time.Second), nil), "a stall that repeats is one event")
	require.Empty(t, hang.keep(now.Add(hangLingers), nil))
}

func TestGroupInDoubtNamesItsClientsTransactions(t *testing.T) {
	s := statusOf(mtm.StatusIsolated, 5, mtm.Nodes(1, 2, 3), mtm.Nodes(1, 2, 3))
	s.InDoubt = []coordinator.Doubt{{GID: mtm.GID{Origin: 2, Gen: 5, Seq: 20}, Parts: mtm.Parts{First: 7, Mask: 0b101, Gen: 4}}}
	require.Equal(t, []string{"mtm-2-4-7", "mtm-2-4-9"}, reporterOf(t, s).Report().Doubts[0].Parts)
}
