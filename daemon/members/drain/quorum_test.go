package drain

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/daemon/engine"
	"mtm/generations"
	"mtm/internal/mtm"
)

func TestNoDrainCountsOnARefereeThatWouldRefuse(t *testing.T) {
	referee, pair := generations.NewArbiter(mtm.RefereeState{}), mtm.Nodes(1, 2)
	for _, node := range pair.IDs() {
		answer, _ := referee.Ask(mtm.RefereeRequest{Kind: mtm.RefereeClear, Node: node, Gen: 1, LastOnline: 1, Since: 1, Configured: pair})
		probe, _ := referee.Ask(mtm.RefereeRequest{Kind: mtm.RefereeProbe, Node: node, Gen: 2, LastOnline: 1, Since: 1, Configured: pair})
		require.Equal(t, node == 2, probe.OK, "it grants once it has heard of both")
		require.Equal(t, probe.OK, mayGrant(&engine.RefereeReport{Reachable: true, Floor: answer.Floor}))
	}
	require.False(t, mayGrant(&engine.RefereeReport{Floor: 1}))
}
