package engine

import (
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/coordinator"
	"mtm/coordinator/journal"
	"mtm/daemon/metrics"
	"mtm/internal/mtm"
)

func TestNoHeartbeatOvertakesTheAnnouncementOfALeave(t *testing.T) {
	all := mtm.Nodes(1, 2, 3)
	node := coordinator.New(coordinator.Config{
		ID: 1, Generation: mtm.Generation{Num: 1, Members: all, Configured: all}, Incarnation: 1,
	})
	node.Start(0, nil)
	node.Step(coordinator.PeerUp{Node: 2, Incarnation: 1})
	node.Ready()
	j, err := journal.Open(t.TempDir(), journal.Options{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, j.Close()) })
	var sent []mtm.Message
	h := hands{send: func(m mtm.Message) { sent = append(sent, m) }}
	l := newLoop(node, newMailbox(), j, h, metrics.New(), slog.New(slog.DiscardHandler), newClock())

	l.queued.Add(1) // a record of a generation waits for the disk
	l.unsaid.Add(1)
	node.Step(coordinator.StepOut{})
	require.NoError(t, l.hand(t.Context()))
	l.queued.Add(-1) // it is durable, and what was queued behind it is not sent yet
	l.unsaid.Add(-1)
	node.Step(coordinator.StepIn{Life: 2})
	require.NoError(t, l.hand(t.Context()))

	require.Empty(t, sent)
	require.Len(t, l.ready, 2)
	require.Positive(t, leavingBeats(<-l.ready))
}
