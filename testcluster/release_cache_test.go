package testcluster

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

// Each call opens the lock file anew, so callers in one process exclude each other as processes do.
func TestReleaseIsBuiltOnce(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "mtm", "release")
	var builds atomic.Int32
	var callers sync.WaitGroup
	errs := make([]error, 8)
	for i := range errs {
		callers.Go(func() {
			errs[i] = fillOnce(t.Context(), dir, func(aside string) error {
				builds.Add(1)
				return os.WriteFile(filepath.Join(aside, "mtmd"), nil, 0o755)
			})
		})
	}
	callers.Wait()
	require.NoError(t, errors.Join(errs...))
	require.EqualValues(t, 1, builds.Load())
	require.FileExists(t, filepath.Join(dir, "mtmd"))
}

func TestUnfinishedReleaseIsNotUsed(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "release")
	succeed := func(string) error { return nil }
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	failure := errors.New("the compiler failed")
	require.ErrorIs(t, fillOnce(t.Context(), dir, func(string) error {
		require.ErrorIs(t, fillOnce(cancelled, dir, succeed), context.Canceled, "a second caller waits")
		return failure
	}), failure)
	left, err := filepath.Glob(filepath.Join(filepath.Dir(dir), "*"))
	require.NoError(t, err)
	require.Equal(t, []string{dir + ".lock"}, left)

	require.NoError(t, fillOnce(t.Context(), dir, succeed))
	require.DirExists(t, dir)
}
