package logrep_test

import (
	"fmt"
	"strconv"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/testutil/testsize"
	"mtm/logrep/internal/pgtest"
)

// Each row makes the member send more than a socket holds, while more than that is on its way to it.
func TestNoticesDoNotStopTheApplier(t *testing.T) {
	testsize.Long(t)
	setup := `CREATE FUNCTION loud(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
			IF current_setting('session_replication_role') = 'replica' THEN RAISE INFO '%', repeat('n', 100000); END IF; RETURN $1; END $$;
		CREATE TABLE t (id int PRIMARY KEY, v text); CREATE INDEX ON t (loud(id))`
	bothWays(t, []string{setup}, func(t *testing.T, p *pair, commit func(...string)) {
		commit("INSERT INTO t SELECT g, repeat('v', 16000) FROM generate_series(1, 700) g")
		commit("UPDATE t SET id = -id, v = repeat('w', 80000) WHERE id <= 150")
		require.Equal(t, 700, p.Same("(SELECT id, md5(v) FROM t)"))
	})
}

// freeze stops the member's backends that cond selects, and returns what resumes them.
func (p *pair) freeze(cond string) (resume func()) {
	p.T.Helper()
	var pids []int
	for _, row := range p.B.Rows("SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND " + cond) {
		pid, err := strconv.Atoi(row[1:])
		require.NoError(p.T, err)
		require.NoError(p.T, syscall.Kill(pid, syscall.SIGSTOP))
		pids = append(pids, pid)
	}
	require.NotEmpty(p.T, pids)
	resume = func() {
		for _, pid := range pids {
			require.NoError(p.T, syscall.Kill(pid, syscall.SIGCONT))
		}
		pids = nil
	}
	p.T.Cleanup(resume)
	return resume
}

func (p *pair) awaitSessions(n int, cond string) {
	p.T.Helper()
	pgtest.Until(p.T, cond, func() bool {
		return len(p.B.Rows("SELECT FROM pg_stat_activity WHERE datname = current_database() AND "+cond)) == n
	})
}

func TestIdleBackendsThatFreezeAreReplaced(t *testing.T) {
	testsize.Long(t)
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY)")
	p.Commit("INSERT INTO t VALUES (1)")
	p.awaitSessions(4, "application_name = 'mtm_finish' AND state = 'idle' AND query_start IS NOT NULL AND query !~ 'origin_create'")
	resume := p.freeze("application_name IN ('mtm_apply', 'mtm_finish')")
	p.Commit("INSERT INTO t VALUES (2)")
	resume()
	p.Commit("INSERT INTO t VALUES (3)")
	require.Equal(t, 3, p.Same("t"))
	require.Empty(t, p.B.Rows("SELECT gid FROM pg_prepared_xacts WHERE database = current_database()"))
}

// The backend freezes inside PREPARE TRANSACTION, where a deferred check waits, and holds a row lock.
func TestABackendThatFreezesWithLocks(t *testing.T) {
	testsize.Long(t)
	p := newPair(t, `CREATE TABLE t (id int PRIMARY KEY, u int UNIQUE DEFERRABLE); INSERT INTO t VALUES (1, 1);
		UPDATE pg_trigger SET tgenabled = 'A' WHERE tgfoid = 'unique_key_recheck'::regproc; UPDATE pg_class SET relname = relname WHERE oid = 't'::regclass`)
	p.B.Exec("BEGIN; INSERT INTO t VALUES (9, 5); PREPARE TRANSACTION 'mtm-2-1-77'")
	c := p.Prepare("UPDATE t SET u = 5")
	p.Applier.Apply(c.GID, 0, c.Payload)
	const waiting = "application_name = 'mtm_apply' AND wait_event_type = 'Lock'"
	pgtest.Wait(t, p.Sink.Blocks, "Blocked") // after the deadlock check, during which PostgreSQL shows no wait
	p.awaitSessions(1, waiting)
	pid := p.B.Rows("SELECT pid FROM pg_stat_activity WHERE " + waiting)[0][1:]
	resume := p.freeze(waiting)
	p.B.Exec("ROLLBACK PREPARED 'mtm-2-1-77'")
	frozen := func(err *mtm.Error) {
		t.Helper()
		require.NotNil(t, err)
		require.Equal(t, mtm.CodeSerialization, err.Code)
		require.Contains(t, err.Detail, fmt.Sprintf("process %s is frozen", pid))
	}
	frozen(pgtest.Wait(t, p.Sink.Applies, "Applied").Err)
	frozen(p.Apply(c))
	p.Finish(c.GID, false)

	p.Commit("INSERT INTO t VALUES (2, 2)")
	behind := p.Prepare("UPDATE t SET u = 6 WHERE id = 1")
	frozen(p.Apply(behind))
	p.Finish(behind.GID, false)

	p.B.Exec("BEGIN; " + c.GID.SQL("PREPARE TRANSACTION")) // as a backend does that froze past its last check for signals
	resume()
	pgtest.Until(t, "what it prepared is rolled back", func() bool {
		return len(p.B.Rows("SELECT gid FROM pg_prepared_xacts WHERE database = current_database()")) == 0
	})
	p.Commit("UPDATE t SET u = 7 WHERE id = 1")
	require.Equal(t, 2, p.Same("t"))
}
