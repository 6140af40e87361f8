package engine

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/coordinator"
	"mtm/coordinator/journal"
	"mtm/daemon/metrics"
	"mtm/internal/mtm"
)

// drop-node waits by CountsOn, so that must be current although no node comes or goes.
func TestStatusFollowsUnfinishedTransactions(t *testing.T) {
	j, err := journal.Open(t.TempDir(), journal.Options{})
	require.NoError(t, err)
	defer func() { require.NoError(t, j.Close()) }()
	all := mtm.Nodes(1, 2, 3)
	node, mail := coordinator.New(coordinator.Config{ID: 1, Generation: mtm.Generation{Num: 1, Members: all, Configured: all}}), newMailbox()
	node.Start(0, nil)
	h := hands{send: func(mtm.Message) {}, act: func(coordinator.Action) {}, reply: func(coordinator.Reply) {}, mark: func(mtm.GID, string) {}}
	l := newLoop(node, mail, j, h, metrics.New(), slog.New(slog.DiscardHandler), newClock())
	var latest atomic.Pointer[coordinator.Status]
	l.status = func(s coordinator.Status) { latest.Store(&s) }
	l.counted = l.status
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() { _ = l.Run(ctx) })
	shows := func(inFlight int, countsOn mtm.NodeSet) {
		t.Helper()
		require.Eventually(t, func() bool {
			s := latest.Load()
			return s != nil && s.InFlight == inFlight && s.CountsOn == countsOn
		}, time.Minute, time.Millisecond)
	}

	shows(0, 0)
	gid := mtm.GID{Origin: 1, Gen: 1, Seq: 1}
	mail.post(coordinator.Permitted{GID: gid})
	shows(1, all)
	mail.post(coordinator.Prepared{GID: gid, Err: mtm.Conflict("It has lost.")})
	shows(0, 0)
}
