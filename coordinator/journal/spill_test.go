package journal

import (
	"io"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestASpillFileCanBeReadWhileItGrows(t *testing.T) {
	spills, err := openSpills(t.TempDir())
	require.NoError(t, err)
	defer spills.wait()
	w, err := spills.Create()
	require.NoError(t, err)
	r, err := spills.OpenGrowing(w.Name())
	require.NoError(t, err)
	for _, size := range []int{5, writeBack + 1} {
		_, err = w.Write(make([]byte, size))
		require.NoError(t, err)
		n, err := io.Copy(io.Discard, r)
		require.NoError(t, err)
		require.EqualValues(t, size, n)
	}
	require.NoError(t, r.Close())
	require.NoError(t, w.Commit())
	r, err = spills.OpenGrowing(w.Name())
	require.NoError(t, err)
	require.NoError(t, r.Close())

	require.NoError(t, spills.Remove(w.Name()))
	_, err = spills.OpenGrowing(w.Name())
	require.ErrorIs(t, err, os.ErrNotExist, "the name is gone at once, though the file is freed later")
}
