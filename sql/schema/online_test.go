package schema

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestOnlineRecord(t *testing.T) {
	ctx := testContext(t)
	conn := newNode(t, 1)
	requireCoverage := func(at Presence, periods int) {
		t.Helper()
		c, err := readCoverage(ctx, conn)
		require.NoError(t, err)
		require.Equal(t, at, c.AtTarget)
		require.Len(t, c.Online, periods)
	}
	requireCoverage(PresenceUnset, 0)
	mustExec(t, conn, `CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'a user''s trigger has fired'; END $$;
		CREATE EVENT TRIGGER refuses ON ddl_command_start WHEN TAG IN ('CREATE FUNCTION') EXECUTE FUNCTION refuse(); ALTER EVENT TRIGGER refuses ENABLE ALWAYS`)
	daemon := connectAs(t, conn.Config().Database, "postgres")
	r, err := NewOnlineRecord(ctx, daemon)
	require.NoError(t, err)
	require.Equal(t, []string{"A"}, query(t, conn, `SELECT evtenabled FROM pg_event_trigger WHERE evtname = 'refuses'`))
	r.Archived = true
	require.NoError(t, r.Confirm(ctx, time.Hour))
	require.NoError(t, r.Confirm(ctx, time.Hour))
	requireCoverage(WasOnline, 1)
	require.NoError(t, r.End(ctx))
	requireCoverage(WasAway, 1)

	require.NoError(t, r.Confirm(ctx, time.Hour))
	mustExec(t, conn, `UPDATE mtm.online SET confirmed = confirmed - interval '2 hours'`)
	require.NoError(t, r.Confirm(ctx, time.Hour))
	requireCoverage(WasOnline, 3) // a late confirmation does not cover the time before it
	for range keptPeriods {
		require.NoError(t, r.End(ctx))
		require.NoError(t, r.Confirm(ctx, time.Hour))
	}
	requireCoverage(WasOnline, keptPeriods)

	_, err = conn.Exec(ctx, `SELECT pg_terminate_backend($1, 60000)`, daemon.PgConn().PID())
	require.NoError(t, err)
	requireCoverage(WasAway, keptPeriods)
	mustExec(t, conn, `DROP TABLE mtm.online`)
	requireCoverage(PresenceUnset, 0)
}

func TestStopTime(t *testing.T) {
	want := time.Date(2030, 5, 4, 12, 0, 1, 250_000_000, time.UTC)
	for _, reason := range []string{"before 2030-05-04 12:00:01.25+00\n", "after 2030-05-04 17:30:01.25+05:30\n", "before 2030-05-04 05:00:01.25-07"} {
		require.True(t, want.Equal(stopTime("1\t0/3000000\tbefore 2029-01-01 00:00:00+00\n\n2\t0/5000100\t"+reason+"\n")), reason)
	}
	for _, history := range []string{"", "1\t0/3000000\tno recovery target specified\n", "1\t0/3000000\tbefore transaction 740\n"} {
		require.Zero(t, stopTime(history), history)
	}
}
