package durable

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func requireOnly(t *testing.T, path, want string) {
	t.Helper()
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, want, string(text))
	entries, err := os.ReadDir(filepath.Dir(path))
	require.NoError(t, err)
	require.Len(t, entries, 1)
}

func TestAFailureLeavesTheOldContent(t *testing.T) {
	path, refused := filepath.Join(t.TempDir(), "state"), errors.New("refused")
	require.NoError(t, Replace(path, []byte("old")))
	require.ErrorIs(t, Replace(path, []byte("new"), func(*os.File) error { return refused }), refused)
	requireOnly(t, path, "old")
}

func TestALeftoverIsNotWrittenThrough(t *testing.T) {
	dir, other := t.TempDir(), filepath.Join(t.TempDir(), "other")
	require.NoError(t, Replace(other, []byte("kept")))
	require.NoError(t, os.Symlink(other, filepath.Join(dir, ".mtm-new-state")))
	require.NoError(t, Replace(filepath.Join(dir, "state"), []byte("new")))
	requireOnly(t, filepath.Join(dir, "state"), "new")
	requireOnly(t, other, "kept")
}
