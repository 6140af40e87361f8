package repair

import (
	"cmp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/admin/overview"
	"mtm/coordinator"
	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
)

// quarantineOf is a node of three, which is damaged in those databases.
func quarantineOf(id mtm.NodeID, damaged ...mtm.DatabaseID) (*Quarantine, *coordinator.Status) {
	status := &coordinator.Status{Generation: mtm.Generation{Members: mtm.Nodes(1, 2, 3), Configured: mtm.Nodes(1, 2, 3)}}
	return NewQuarantine(QuarantineConfig{
		NodeID: id, Status: func() *coordinator.Status { return status },
		Damaged: func() []mtm.DatabaseID { return damaged }, Full: func() bool { return false },
	}), status
}

// Each of three nodes is damaged in any subset of two databases.
func TestSomeNodeServesEachDatabaseAndNoDamagedOneWhileAnotherCan(t *testing.T) {
	subsets := [][]mtm.DatabaseID{nil, {0}, {7}, {0, 7}, {mtm.EveryDatabase}}
	for n := range 125 {
		damage := [][]mtm.DatabaseID{subsets[n%5], subsets[n/5%5], subsets[n/25]}
		var nodes []*Quarantine
		for i := range damage {
			q, _ := quarantineOf(mtm.NodeID(i+1), damage[i]...)
			for _, other := range nodes {
				q.hear(other.cfg.NodeID, other.state())
				other.hear(q.cfg.NodeID, q.state())
			}
			nodes = append(nodes, q)
		}
		for _, database := range []mtm.DatabaseID{0, 7} {
			var serve, sound mtm.NodeSet
			for i, q := range nodes {
				if q.Refusal(database, false) == nil {
					serve = serve.With(q.cfg.NodeID)
				}
				wrong := slices.Contains(damage[i], database) || slices.Contains(damage[i], mtm.EveryDatabase)
				if !wrong {
					sound = sound.With(q.cfg.NodeID)
				}
				require.Equal(t, wrong && q.Own() == overview.Quarantined, q.Refusal(database, true) != nil, "a leader refuses if it can hand over: %v", damage)
			}
			require.Equal(t, cmp.Or(sound, mtm.Nodes(1, 2, 3)), serve, "database %d: %v", database, damage)
		}
	}
}

func TestOnlyAMemberThatTakesLoginsReplacesADamagedNode(t *testing.T) {
	q, status := quarantineOf(1, 7)
	require.Equal(t, mtm.CodeCannotConnect, q.Refusal(7, false).Code, "before it has heard of anybody, as after a restart")
	q.hear(2, &mtmpb.DamageState{Damaged: true}) // release 0.7.0 names no database
	require.NotNil(t, q.Refusal(7, false))
	status.NoLogin = mtm.Nodes(3)
	require.Nil(t, q.Refusal(7, false))
	status.NoLogin, status.Generation.Members = 0, mtm.Nodes(1, 2)
	require.Nil(t, q.Refusal(7, false))
	require.Equal(t, overview.Damaged, q.Own())
}

func TestAFullDiskEndsNoQuarantine(t *testing.T) {
	q, _ := quarantineOf(3)
	q.hear(1, &mtmpb.DamageState{Damaged: true})
	q.hear(2, &mtmpb.DamageState{Full: true})
	damaged, quarantined := q.Nodes()
	require.Equal(t, mtm.Nodes(1), damaged)
	require.True(t, quarantined)
	full, _ := q.FullNodes()
	require.Equal(t, mtm.Nodes(2), full)
}
