package large

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/coordinator/journal"
)

func TestANodeStaysOutUntilItCanStoreAgain(t *testing.T) {
	dir := t.TempDir()
	spills := filepath.Join(dir, "spill")
	synctest.Test(t, func(t *testing.T) {
		j, err := journal.Open(dir, journal.Options{})
		require.NoError(t, err)
		defer func() { require.NoError(t, j.Close()) }()
		var out atomic.Bool
		g := NewGuard(j.Spills(), slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() { _ = g.Run(ctx, func(why error) { out.Store(why != nil) }) }()
		outAfter := func(d time.Duration) bool {
			<-time.After(d)
			synctest.Wait()
			require.Equal(t, out.Load(), len(g.Problems()) == 1)
			return out.Load()
		}
		fail := func() {
			require.NoError(t, os.Remove(spills))
			_, err := g.Create()
			require.Error(t, err)
		}
		require.False(t, outAfter(time.Minute), "nothing has failed")

		fail()
		require.True(t, outAfter(time.Minute), "it cannot write")
		require.NoError(t, os.Mkdir(spills, 0o700))
		require.False(t, outAfter(tryEvery))

		fail()
		require.NoError(t, os.Mkdir(spills, 0o700))
		require.True(t, outAfter(stayOut-time.Second), "the transaction that did not fit is being retried")
		require.False(t, outAfter(time.Second))
	})
}
