package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/coordinator"
	"mtm/internal/mtm"
)

func TestHangNamesWhomCommitsWaitFor(t *testing.T) {
	type status = coordinator.Status
	all, self, third := mtm.Nodes(1, 2, 3), mtm.Nodes(1), mtm.Nodes(3)
	const long = 2 * time.Second
	for name, c := range map[string]struct {
		status status
		waits  sessionWaits
		want   mtm.NodeSet
	}{
		"idle":           {},
		"small":          {status{Stall: coordinator.Stall{Millis: 2000, For: third}}, sessionWaits{}, third},
		"far away":       {status{Stall: coordinator.Stall{Millis: 2000, For: third}, Reach: 300}, sessionWaits{}, 0},
		"decoding":       {status{Stall: coordinator.Stall{Millis: 2000, For: self}}, sessionWaits{outcome: long}, self},
		"long statement": {status{Stall: coordinator.Stall{Millis: 2000, For: self}}, sessionWaits{}, 0},
		"DDL":            {status{Awaited: third}, sessionWaits{outcome: long}, 0},
		"DDL hangs":      {status{Awaited: third}, sessionWaits{outcome: hangLarge}, third},
		"PREPARE hangs":  {status{InFlight: 1, Probe: 2000}, sessionWaits{}, self},
		"loop hangs":     {status{}, sessionWaits{outcome: hangLarge}, self},
		"permit":         {status{Online: mtm.Nodes(1, 2)}, sessionWaits{permit: long}, third},
		"no room":        {status{Online: all, Awaited: third}, sessionWaits{permit: long}, third},
		"lease":          {status{}, sessionWaits{lease: long}, mtm.Nodes(2, 3)},
	} {
		c.status.ID, c.status.Generation.Members = 1, all
		require.Equal(t, c.want, hangOf(c.status, c.waits).For, name)
	}
}

func TestGateTimesTheWaitsOfSessions(t *testing.T) {
	g, _ := testGate(t)
	g.timeout = time.Hour
	later := time.Now().Add(time.Hour)
	permitted := make(chan mtm.GID)
	go func() {
		gid, _ := g.Permit(t.Context(), 0)
		permitted <- gid
	}()
	require.Eventually(t, func() bool { return g.waits(later).permit > time.Minute }, time.Minute, time.Millisecond)
	g.allow(coordinator.OpenGate{Gen: 1, First: 1, Below: 9, Limit: 1})
	gid := <-permitted
	require.Zero(t, g.waits(later), "its statement may still run")
	g.Prepared(gid, nil, false)
	require.Greater(t, g.waits(later).outcome, time.Minute)
	g.reply(coordinator.Reply{GID: gid})
	require.Zero(t, g.waits(later))
}
