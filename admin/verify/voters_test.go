package verify_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/admin/verify"
	"mtm/internal/mtm"
)

func TestAMajorityCountsAllConfiguredNodes(t *testing.T) {
	on := func(values string) verify.Difference { return verify.Difference{On: strings.Fields(values)} }
	voters := verify.Voters{IDs: []mtm.NodeID{2, 5, 7}, Configured: mtm.Nodes(2, 5, 7)}
	outvoted, split := voters.Outvoted(on("a a b"), on("b a a"), verify.Difference{On: []string{"a", "b", "c"}, Undecided: true})
	require.Equal(t, mtm.Nodes(2, 7), outvoted)
	require.False(t, split)
	require.Equal(t, mtm.Nodes(2, 5), voters.Unlike(7, on("a a b")))

	voters.Configured = voters.Configured.With(1)
	outvoted, split = voters.Outvoted(on("a a b"))
	require.Zero(t, outvoted)
	require.True(t, split)

	require.Equal(t, []bool{false, true, false}, on("a b a").Outvoted(3))
	require.Nil(t, on("a b a").Outvoted(4))
	require.Nil(t, on("a b c").Outvoted(3))
}
