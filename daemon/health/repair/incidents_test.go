package repair

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"mtm"
)

func TestOnlyIncidentsThatWereSeenAreCleared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, log := t.TempDir(), slog.New(slog.DiscardHandler)
		in := OpenIncidents(dir, log)
		require.Empty(t, in.Problems())
		in.Record("first")
		began := time.Now()
		seen, err := in.settled(t.Context())
		require.NoError(t, err)
		require.Equal(t, mutedFor, time.Since(began), "a write that capture does not report must come before the comparison")

		in.Record("second")
		_, err = in.clear(seen.Total)
		require.NoError(t, err)
		in = OpenIncidents(dir, log)
		require.Regexp(t, "^a write bypassed .*: second$", in.Problems()[0].Message)

		_, err = in.clear(100)
		require.NoError(t, err)
		require.Empty(t, OpenIncidents(dir, log).Problems())
		in.Record("third")
		require.Len(t, in.Problems(), 1)
	})
}

func TestADamagedRecordIsAnIncident(t *testing.T) {
	dir, log := t.TempDir(), slog.New(slog.DiscardHandler)
	require.NoError(t, os.WriteFile(filepath.Join(dir, incidentsFile), []byte(`{"total":`), 0o600))
	in := OpenIncidents(dir, log)
	require.Contains(t, in.Problems()[0].Message, "cannot be read")
	require.NoError(t, New(Config{Incidents: in}).ForgetIncidents())
	require.Empty(t, OpenIncidents(dir, log).Problems())
}

func TestAnIncidentThatIsDecodedAgainIsNotNew(t *testing.T) {
	dir, log := t.TempDir(), slog.New(slog.DiscardHandler)
	in := OpenIncidents(dir, log)
	decode := func(end mtm.LSN) (reported bool) {
		in.Once(end, func() { reported = true })
		return reported
	}
	in.Once(100, func() { in.Record("first") })
	in = OpenIncidents(dir, log)
	require.False(t, decode(100))
	require.True(t, decode(200)) // and capture mutes it
	_, err := in.clear(1)
	require.NoError(t, err)
	in = OpenIncidents(dir, log)
	require.False(t, decode(200))
	require.True(t, decode(201))
	require.NoError(t, in.forget())
	in = OpenIncidents(dir, log)
	require.True(t, decode(100), "of another server")
}
