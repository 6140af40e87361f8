package apply

import (
	"context"
	"log/slog"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/logrep"
)

// A worker can keep a session of a dropped database. Its vote must not wait for a finisher, or the others exclude the node and commit without it.
func TestADroppedDatabaseIsRefusedWithoutAWaitForItsFinisher(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	const dropped = 7
	cfg := logrep.Config{DSN: fullServer(t), Database: dropped, Log: slog.New(slog.DiscardHandler)}
	f := NewFinisher(cfg, nil)
	running.Go(func() { _ = f.Run(ctx) })
	cfg.Finishable = func(ctx context.Context, _ mtm.DatabaseID) error { return f.Connected(ctx) }
	a, job := NewApplier(cfg, discard{}), &applyJob{}
	job.Payload.Database = dropped

	require.Equal(t, mtm.Conflict("node 0: the database was dropped"), a.report(ctx, job, a.finishable(ctx, job)))
}
