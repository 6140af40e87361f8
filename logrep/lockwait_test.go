package logrep_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/pg/pgpool"
	"mtm/internal/testutil/testsize"
	"mtm/logrep/internal/executor"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
)

// commitSideBySide applies all at once and commits them. None may have waited for another.
func (p *pair) commitSideBySide(all []pgtest.Captured) {
	t := p.T
	t.Helper()
	for _, c := range all {
		p.Applier.Apply(c.GID, 0, c.Payload)
	}
	for range all {
		require.Nil(t, pgtest.Wait(t, p.Sink.Applies, "Applied").Err)
	}
	for _, c := range all {
		p.Finish(c.GID, true)
	}
	require.Empty(t, p.Sink.Blocks)
}

func TestABackendThatMissedItsLockIsWoken(t *testing.T) {
	testsize.Long(t)
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY)")
	dog, params := executor.NewWatchdog(p.B.Cfg), map[string]string{}
	p.Run(dog.Run)
	postgres.NoticeWaits(params, time.Millisecond)
	s, err := executor.NewSession(t.Context(), &p.B.Cfg, pgpool.Repair.Named("sleeper"), params, func() {})
	require.NoError(t, err)
	defer s.Close()
	dog.Watch(s, "sleeper", nil)

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	holder := p.B.Session()
	require.NoError(t, postgres.Run(ctx, holder, "BEGIN; LOCK TABLE public.t"))
	answer := s.Conn.Exec(ctx, "DO $$ BEGIN EXECUTE 'LOCK TABLE public.t --' || repeat('x', 16000000); END $$")
	p.awaitSessions(1, "application_name = 'sleeper' AND wait_event = 'ClientWrite'") // the notice quotes the statement
	require.NoError(t, postgres.Run(ctx, holder, "COMMIT"))
	require.NoError(t, answer.Close())
}

func TestWorkersThatExtendOneTableDoNotConflict(t *testing.T) {
	testsize.Long(t)
	p := newPair(t, `DO $$ BEGIN CREATE ROLE extender; EXCEPTION WHEN duplicate_object THEN END $$;
		CREATE FUNCTION quiet(v text) RETURNS bool IMMUTABLE LANGUAGE sql
			RETURN (current_setting('log_lock_waits') = 'off') = (octet_length(v) > 1000) OR current_setting('session_replication_role') <> 'replica';
		CREATE TABLE t (id int PRIMARY KEY, v text, as_expected bool GENERATED ALWAYS AS (quiet(v)) STORED);
		ALTER TABLE t ALTER v SET STORAGE EXTERNAL, OWNER TO extender`)
	var all []pgtest.Captured
	for id := range 4 {
		all = append(all, p.Prepare(fmt.Sprintf("INSERT INTO t VALUES (%d, repeat('x', 9000000))", id)))
	}
	p.commitSideBySide(all)
	p.Commit("INSERT INTO t VALUES (4, 'short')")
	require.Len(t, p.B.Rows("SELECT id FROM t WHERE as_expected"), 5, "only short statements tell of their lock waits")
}
