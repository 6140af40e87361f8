package repair

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm"
	"mtm/coordinator"
	"mtm/proto/mtmpb"
)

func TestAFullDiskEndsNoQuarantine(t *testing.T) {
	var status coordinator.Status
	status.Generation.Configured = mtm.Nodes(1, 2, 3)
	no := func() bool { return false }
	q := NewQuarantine(QuarantineConfig{NodeID: 3, Status: func() *coordinator.Status { return &status }, Damaged: no, Full: no})
	q.hear(1, &mtmpb.DamageState{Damaged: true})
	q.hear(2, &mtmpb.DamageState{Full: true})
	damaged, quarantined := q.Nodes()
	require.Equal(t, mtm.Nodes(1), damaged)
	require.True(t, quarantined)
	full, _ := q.FullNodes()
	require.Equal(t, mtm.Nodes(2), full)
}
