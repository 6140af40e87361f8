package indexbuild

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/coordinator"
	"mtm/internal/mtm"
)

type fixedCore struct {
	Core
	status *coordinator.Status
}

func (c fixedCore) Status() *coordinator.Status { return c.status }

func TestBuildsOutlastAChangeOfGeneration(t *testing.T) {
	status := &coordinator.Status{ID: 1, Status: mtm.StatusRecovery, Generation: mtm.Generation{Num: 2, Members: mtm.Nodes(1, 2)}}
	svc := New(Config{NodeID: 1, Core: fixedCore{status: status}})
	require.False(t, svc.recovering())
	status.Donor = 2
	require.True(t, svc.recovering())
}
