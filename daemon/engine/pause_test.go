package engine

import (
	"bytes"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/coordinator"
	"mtm/coordinator/journal"
)

func TestResumeIsNoWarning(t *testing.T) {
	j, err := journal.Open(t.TempDir(), journal.Options{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, j.Close()) })
	log := new(bytes.Buffer)
	e := New(Config{NodeID: 1, Journal: j, Log: slog.New(slog.NewTextHandler(log, nil))})
	e.status.Store(&coordinator.Status{ID: 1})
	require.NoError(t, e.Pause(t.Context(), false))
	require.Contains(t, log.String(), `level=INFO msg="elections are resumed"`)
}
