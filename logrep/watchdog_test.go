package logrep

import (
	"fmt"
	"strconv"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm"
)

// Each row makes the member send more than a socket holds, while more than that is on its way to it.
func TestNoticesDoNotStopTheApplier(t *testing.T) {
	setup := `CREATE FUNCTION loud(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
			IF current_setting('session_replication_role') = 'replica' THEN RAISE INFO '%', repeat('n', 100000); END IF; RETURN $1; END $$;
		CREATE TABLE t (id int PRIMARY KEY, v text); CREATE INDEX ON t (loud(id))`
	bothWays(t, []string{setup}, func(t *testing.T, p *pair, commit func(...string)) {
		commit("INSERT INTO t SELECT g, repeat('v', 16000) FROM generate_series(1, 700) g")
		commit("UPDATE t SET id = -id, v = repeat('w', 80000) WHERE id <= 150")
		require.Equal(t, 700, p.same("(SELECT id, md5(v) FROM t)"))
	})
}

// freeze stops the member's backends that cond selects, and returns what resumes them.
func (p *pair) freeze(cond string) (resume func()) {
	p.t.Helper()
	var pids []int
	for _, row := range p.b.rows("SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND " + cond) {
		pid, err := strconv.Atoi(row[1:])
		require.NoError(p.t, err)
		require.NoError(p.t, syscall.Kill(pid, syscall.SIGSTOP))
		pids = append(pids, pid)
	}
	require.NotEmpty(p.t, pids)
	resume = func() {
		for _, pid := range pids {
			require.NoError(p.t, syscall.Kill(pid, syscall.SIGCONT))
		}
		pids = nil
	}
	p.t.Cleanup(resume)
	return resume
}

func (p *pair) awaitSessions(n int, cond string) {
	p.t.Helper()
	until(p.t, cond, func() bool {
		return len(p.b.rows("SELECT FROM pg_stat_activity WHERE datname = current_database() AND "+cond)) == n
	})
}

func TestIdleBackendsThatFreezeAreReplaced(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY)")
	p.commit("INSERT INTO t VALUES (1)")
	p.awaitSessions(4, "application_name = 'mtm_finish' AND state = 'idle' AND query_start IS NOT NULL AND query !~ 'origin'")
	resume := p.freeze("application_name IN ('mtm_apply', 'mtm_finish')")
	p.commit("INSERT INTO t VALUES (2)")
	resume()
	p.commit("INSERT INTO t VALUES (3)")
	require.Equal(t, 3, p.same("t"))
	require.Empty(t, p.b.rows("SELECT gid FROM pg_prepared_xacts WHERE database = current_database()"))
}

// The backend freezes inside PREPARE TRANSACTION, where a deferred check waits, and holds a row lock.
func TestABackendThatFreezesWithLocks(t *testing.T) {
	p := newPair(t, `CREATE TABLE t (id int PRIMARY KEY, u int UNIQUE DEFERRABLE); INSERT INTO t VALUES (1, 1);
		UPDATE pg_trigger SET tgenabled = 'A' WHERE tgfoid = 'unique_key_recheck'::regproc; UPDATE pg_class SET relname = relname WHERE oid = 't'::regclass`)
	p.b.exec("BEGIN; INSERT INTO t VALUES (9, 5); PREPARE TRANSACTION 'mtm-2-1-77'")
	c := p.prepare("UPDATE t SET u = 5")
	p.applier.Apply(c.gid, 0, c.p)
	const waiting = "application_name = 'mtm_apply' AND wait_event_type = 'Lock'"
	p.awaitSessions(1, waiting)
	pid := p.b.rows("SELECT pid FROM pg_stat_activity WHERE " + waiting)[0][1:]
	resume := p.freeze(waiting)
	p.b.exec("ROLLBACK PREPARED 'mtm-2-1-77'")
	frozen := func(err *mtm.Error) {
		t.Helper()
		require.NotNil(t, err)
		require.Equal(t, mtm.CodeSerialization, err.Code)
		require.Contains(t, err.Detail, fmt.Sprintf("process %s is frozen", pid))
	}
	frozen(wait(t, p.sink.applied, "Applied").err)
	frozen(p.apply(c))
	p.finish(c.gid, false)

	p.commit("INSERT INTO t VALUES (2, 2)")
	behind := p.prepare("UPDATE t SET u = 6 WHERE id = 1")
	frozen(p.apply(behind))
	p.finish(behind.gid, false)

	p.b.exec("BEGIN; " + c.gid.SQL("PREPARE TRANSACTION")) // as a backend does that froze past its last check for signals
	resume()
	until(t, "what it prepared is rolled back", func() bool {
		return len(p.b.rows("SELECT gid FROM pg_prepared_xacts WHERE database = current_database()")) == 0
	})
	p.commit("UPDATE t SET u = 7 WHERE id = 1")
	require.Equal(t, 2, p.same("t"))
}
