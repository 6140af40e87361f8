package repair

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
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

func TestDamageIsKeptByDatabaseUntilItIsCleared(t *testing.T) {
	dir, log := t.TempDir(), slog.New(slog.DiscardHandler)
	in := OpenIncidents(dir, log)
	in.Record("large objects of an older release")
	in.RecordDrift(&mtmpb.Drift{What: "no majority", Repair: "repair", Database: new(uint64(1))})
	require.Empty(t, in.Damaged())
	in.RecordBypass(2, "a direct write")
	in.RecordReplay(3, "DDL")
	in.RecordDrift(&mtmpb.Drift{What: "outvoted", Repair: "repair", Damaged: true, Database: new(uint64(mtm.HomeDatabase))})
	in = OpenIncidents(dir, log)
	require.ElementsMatch(t, []mtm.DatabaseID{0, 2, 3}, in.Damaged())
	_, err := in.clear(4)
	require.NoError(t, err)
	require.Equal(t, []mtm.DatabaseID{0}, OpenIncidents(dir, log).Damaged())
	in.RecordDrift(&mtmpb.Drift{What: "by a scrub of release 0.7.0", Repair: "repair", Damaged: true})
	require.ElementsMatch(t, []mtm.DatabaseID{0, mtm.EveryDatabase}, in.Damaged())
}

func TestARecordOfRelease070Opens(t *testing.T) {
	dir, log := t.TempDir(), slog.New(slog.DiscardHandler)
	for text, want := range map[string][]mtm.DatabaseID{
		`{"total":3,"cleared":1,"damaging":2}`: {mtm.EveryDatabase}, `{"total":3,"cleared":2,"damaging":2}`: nil,
	} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, incidentsFile), []byte(text), 0o600))
		in := OpenIncidents(dir, log)
		require.Equal(t, want, in.Damaged())
		_, err := in.clear(3)
		require.NoError(t, err)
		require.Empty(t, OpenIncidents(dir, log).Damaged())
	}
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
