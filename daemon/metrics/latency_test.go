package metrics

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLatencyForgetsOldCommits(t *testing.T) {
	m := New()
	l := m.NewLatency()
	now := time.Now()
	for range 98 {
		m.Phase("votes", time.Millisecond)
	}
	m.Phase("votes", time.Second)
	m.Phase("votes", time.Second)
	m.Phase("prepare", time.Hour)
	phases := l.Recent(now.Add(latencyWindow))
	require.Equal(t, []string{"prepare", "votes"}, []string{phases[0].Name, phases[1].Name})
	require.InEpsilon(t, 0.001, phases[1].P50, 0.6)
	require.InEpsilon(t, 1, phases[1].P99, 0.6)
	require.InEpsilon(t, 0.02098, phases[1].Mean, 0.001)

	m.Phase("votes", 10*time.Millisecond)
	phases = l.Recent(now.Add(2 * latencyWindow))
	require.Len(t, phases, 1)
	require.EqualValues(t, 1, phases[0].Count)
	require.InEpsilon(t, 0.01, phases[0].P99, 0.6)
}
