package scenario

import (
	"context"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"mtm/testcluster"
)

const repeatedCode = `CREATE ROLE repeater LOGIN; CREATE SCHEMA repeater AUTHORIZATION repeater; SET ROLE repeater;
	CREATE TABLE counter (id int PRIMARY KEY, n int); INSERT INTO counter VALUES (1, 0), (2, 0);
	CREATE TABLE orders (id serial PRIMARY KEY); CREATE TABLE log (id int GENERATED ALWAYS AS IDENTITY (START 5000));
	CREATE TABLE seen (value text);
	CREATE FUNCTION take(k int) RETURNS text LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_advisory_xact_lock(k); INSERT INTO log DEFAULT VALUES; RETURN ''; END $$;
	CREATE FUNCTION try_log(k int) RETURNS void LANGUAGE plpgsql AS 'BEGIN IF pg_try_advisory_xact_lock(k) THEN INSERT INTO log DEFAULT VALUES; END IF; END';
	CREATE FUNCTION next_job(first boolean) RETURNS int LANGUAGE plpgsql AS $$
		DECLARE c refcursor := 'jobs'; k int; BEGIN IF first THEN OPEN c FOR SELECT generate_series(1, 9); END IF; FETCH c INTO k; RETURN k; END $$;
	CREATE FUNCTION prepares() RETURNS text LANGUAGE plpgsql AS $$ BEGIN PREPARE p AS SELECT; RETURN 'prepared'; END $$;
	CREATE FUNCTION run(query text, OUT result text) LANGUAGE plpgsql AS 'BEGIN EXECUTE query INTO result; END';
	CREATE FUNCTION reset_orders(k int) RETURNS boolean LANGUAGE plpgsql AS $$
		BEGIN IF NOT pg_try_advisory_xact_lock(k) THEN RETURN false; END IF; PERFORM setval('orders_id_seq', 1, false); RETURN true; END $$;
	CREATE FUNCTION soon(k int) RETURNS boolean LANGUAGE plpgsql AS $$
		BEGIN PERFORM pg_advisory_xact_lock(k); RETURN true; EXCEPTION WHEN lock_not_available THEN RETURN false; END $$;
	CREATE FUNCTION soon_clause(k int) RETURNS boolean LANGUAGE sql SET lock_timeout = 100 AS 'SELECT soon(k)';
	CREATE FUNCTION soon_local(k int) RETURNS boolean LANGUAGE plpgsql AS 'BEGIN SET LOCAL lock_timeout = 100; RETURN soon(k); END';
	CREATE FUNCTION soon_config(k int) RETURNS boolean LANGUAGE sql AS $$ SELECT set_config('lock_timeout', '100', true); SELECT soon(k) $$;
	CREATE FUNCTION patient(k int) RETURNS text LANGUAGE sql SET lock_timeout = 0 AS 'SELECT take(k)';
	CREATE FUNCTION keep(k int) RETURNS void LANGUAGE plpgsql AS $$
		BEGIN PERFORM pg_advisory_lock(k), pg_advisory_lock_shared(k + 1); IF k < 0 THEN PERFORM pg_advisory_unlock(k); END IF; END $$;
	CREATE PROCEDURE job(first int, second int) LANGUAGE plpgsql AS $$ BEGIN
		COMMIT; PERFORM pg_advisory_xact_lock(first), pg_advisory_xact_lock(second); INSERT INTO seen SELECT n FROM counter WHERE id = 1; COMMIT; END $$`

// repeater has sessions of an ordinary role on the nodes 1, 2 and 3.
type repeater struct {
	*testcluster.Cluster
	holder, waiter, viewer *pgx.Conn
}

// repeatsLeaveNoTrace proves that a statement gives the result of one server, whether it is repeated or waits in place.
func repeatsLeaveNoTrace(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, c.Node(1).Connect(), repeatedCode)
	for _, test := range []struct {
		name string
		run  func(*testing.T, repeater)
	}{
		{"state", repeatsKeepState}, {"tries", repeatsTry}, {"timeouts", repeatsTimeOut}, {"retry", repeatsRestoreLocks},
		{"procedure", repeatsInProcedure}, {"deadlock", repeatsDeadlock}, {"turns", repeatsTakeTurns},
	} {
		t.Run(test.name, func(t *testing.T) {
			r := repeater{Cluster: c.For(t)}
			r.holder, r.waiter, r.viewer = r.connect(t, 1), r.connect(t, 2), r.connect(t, 3)
			awaitRows(t, r.Cluster, r.viewer, "SELECT object FROM mtm.locks WHERE locktype = 'advisory' AND object ~ '^80[0-9]$'")
			test.run(t, r)
		})
	}
}

func (r repeater) connect(t *testing.T, node int) *pgx.Conn {
	conf := r.Nodes()[node-1].Connect().Config()
	conf.User = "repeater"
	db, err := pgx.ConnectConfig(t.Context(), conf)
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close(context.Background()) })
	return db
}

// awaitWaiter returns when a session of node 2 waits for a cluster-wide lock of that type.
func (r repeater) awaitWaiter(t *testing.T, locktype string) {
	t.Helper()
	awaitRows(t, r.Cluster, r.viewer, "SELECT node::text FROM mtm.locks WHERE usename = 'repeater' AND NOT granted AND scope = 'cluster' AND locktype = '"+locktype+"'", "2")
}

// repeatsKeepState: each expression uses state that no rollback restores, and then needs a lock of the other node.
func repeatsKeepState(t *testing.T, r repeater) {
	for _, c := range []struct{ setup, value, want string }{
		{"INSERT INTO orders DEFAULT VALUES", "lastval() = (SELECT max(id) FROM orders)", "true"},
		{"INSERT INTO log DEFAULT VALUES", "currval('log_id_seq') = (SELECT max(id) FROM log)", "true"},
		{"SELECT next_job(true)", "next_job(false)", "2"},
		{"SELECT setseed(0.5); SELECT set_config('my.first', random()::text, true); SELECT setseed(0.5)", "random()::text = current_setting('my.first')", "true"},
		{"SELECT lo_open(lo_from_bytea(0, 'abc'), 393216)", "encode(loread(0, 1), 'escape')", "a"},
		{"SELECT", "prepares()", "prepared"},
		{"SELECT next_job(true)", "run('FETCH jobs')", "2"},
	} {
		execAll(t, r.holder, "DELETE FROM seen", "SELECT pg_advisory_lock(801)")
		execAll(t, r.waiter, "BEGIN", c.setup)
		done := inBackground(t, r.waiter, "INSERT INTO seen VALUES (("+c.value+")::text || take(801))")
		r.awaitWaiter(t, "advisory")
		for range 3 { // the holder's commits pass the waiter
			execAll(t, r.holder, "UPDATE counter SET n = n + 1 WHERE id = 1")
		}
		require.Empty(t, done, c.value)
		execAll(t, r.holder, "SELECT pg_advisory_unlock(801)")
		require.NoError(t, <-done, c.value)
		require.Equal(t, one[int](t, r.viewer, "SELECT n FROM counter WHERE id = 1"), one[int](t, r.waiter, "SELECT n FROM counter WHERE id = 1"))
		require.Equal(t, c.want, one[string](t, r.waiter, "SELECT value FROM seen"), c.value)
		execAll(t, r.waiter, "ROLLBACK")
	}

	execAll(t, r.waiter, "SELECT FROM counter FOR SHARE") // both nodes lock rows
	execAll(t, r.holder, "BEGIN", "SELECT FROM counter WHERE id = 2 FOR UPDATE")
	execAll(t, r.waiter, "BEGIN", "SELECT next_job(true)")
	done := inBackground(t, r.waiter, "SELECT next_job(false) FROM counter WHERE id = 2 FOR UPDATE")
	r.awaitWaiter(t, "tuple")
	execAll(t, r.holder, "ROLLBACK")
	require.NoError(t, <-done)
	require.Equal(t, 3, one[int](t, r.waiter, "SELECT next_job(false)"))
}

// repeatsTry: the branch that a denied lock guards leaves nothing behind.
func repeatsTry(t *testing.T, r repeater) {
	execAll(t, r.holder, "SELECT pg_advisory_lock(801)")
	execAll(t, r.waiter, "BEGIN")
	id := one[int](t, r.waiter, "INSERT INTO orders DEFAULT VALUES RETURNING id")
	execAll(t, r.waiter, "SELECT try_log(801)")
	require.Equal(t, id, one[int](t, r.waiter, "SELECT lastval()"))
	require.False(t, one[bool](t, r.waiter, "SELECT reset_orders(801)"))
	require.Greater(t, one[int](t, r.waiter, "INSERT INTO orders DEFAULT VALUES RETURNING id"), id)
}

func repeatsTimeOut(t *testing.T, r repeater) {
	execAll(t, r.holder, "SELECT pg_advisory_lock(801), pg_advisory_lock_shared(802)")
	for _, key := range []int{801, 802} {
		for _, function := range []string{"soon_clause", "soon_local", "soon_config"} {
			require.NoError(t, <-inBackground(t, r.waiter, fmt.Sprintf("DO $$ BEGIN ASSERT NOT %s(%d); END $$", function, key)), function)
		}
	}
	require.Equal(t, "55P03", sqlState(<-inBackground(t, r.waiter, "DO $$ BEGIN SET LOCAL lock_timeout = 100; PERFORM take(801); END $$")))
	execAll(t, r.waiter, "SET lock_timeout = 100")
	require.False(t, one[bool](t, r.waiter, "SELECT soon($1)", 801), "the handler sees the session's timeout too")

	done := inBackground(t, r.waiter, "SELECT patient(802)")
	awaitRows(t, r.Cluster, r.viewer, "SELECT node::text FROM mtm.locks WHERE object = '802' AND scope = 'cluster' AND waited > '300 ms'", "2")
	execAll(t, r.holder, "UPDATE counter SET n = n + 1 WHERE id = 1", "SELECT pg_advisory_unlock_shared(802)")
	require.NoError(t, <-done)
}

// repeatsRestoreLocks: a statement that is repeated, after a conflict or a wait for its row, takes its session-level locks once.
func repeatsRestoreLocks(t *testing.T, r repeater) {
	for turns, locktype := range map[string]string{"off": "retry", "DEFAULT": "tuple"} {
		execAll(t, r.waiter, "SET mtm.turns = "+turns, "SELECT pg_advisory_lock(803)")
		execAll(t, r.holder, "BEGIN", "UPDATE counter SET n = n + 1 WHERE id = 2")
		awaitRows(t, r.Cluster, r.holder, "SELECT (clock_timestamp() - now() > '1.1 s')::text", "true") // it is long work
		done := inBackground(t, r.waiter, "UPDATE counter SET n = n + 1 WHERE id = 2 RETURNING (SELECT keep(803))")
		awaitRows(t, r.Cluster, r.viewer, "SELECT node::text FROM mtm.locks WHERE usename = 'repeater' AND NOT granted AND locktype = '"+locktype+"'", "2")
		execAll(t, r.holder, "COMMIT")
		require.NoError(t, <-done)
		require.Equal(t, []bool{true, true, false, true, false}, one[[]bool](t, r.waiter,
			"SELECT ARRAY[pg_advisory_unlock(803), pg_advisory_unlock(803), pg_advisory_unlock(803), pg_advisory_unlock_shared(804), pg_advisory_unlock_shared(804)]"), turns)
	}
}

// repeatsInProcedure: a procedure that commits waits, also for a lock that was taken after the call began, and sees its holder's writes.
func repeatsInProcedure(t *testing.T, r repeater) {
	execAll(t, r.holder, "DELETE FROM seen", "SELECT pg_advisory_lock(801)")
	done := inBackground(t, r.waiter, "CALL job(801, 802)")
	r.awaitWaiter(t, "advisory")
	late := r.connect(t, 3)
	execAll(t, late, "BEGIN", "SELECT pg_advisory_xact_lock(802)")
	awaitRows(t, r.Cluster, r.Node(2).ConnectPg(), "SELECT mode FROM pg_locks WHERE locktype = 'advisory' AND objid = 802", "ExclusiveLock")
	execAll(t, r.holder, "SELECT pg_advisory_unlock(801)")
	awaitRows(t, r.Cluster, r.viewer, "SELECT node::text FROM mtm.locks WHERE object = '802' AND NOT granted", "2")
	execAll(t, late, "UPDATE counter SET n = -1 WHERE id = 1", "COMMIT")
	require.NoError(t, <-done)
	require.Equal(t, "-1", one[string](t, r.viewer, "SELECT value FROM seen"))
}

func repeatsDeadlock(t *testing.T, r repeater) {
	execAll(t, r.holder, "BEGIN", "SELECT take(801)")
	execAll(t, r.waiter, "BEGIN", "SELECT take(802)")
	first := inBackground(t, r.waiter, "SELECT lastval(), take(801)")
	r.awaitWaiter(t, "advisory")
	require.Equal(t, "40P01", sqlState(<-inBackground(t, r.holder, "SELECT lastval(), take(802)")))
	execAll(t, r.holder, "ROLLBACK")
	require.NoError(t, <-first)
}

// repeatsTakeTurns: only the lock keeps the values distinct. Sessions that wait in place and can be repeated never fail.
func repeatsTakeTurns(t *testing.T, r repeater) {
	const turns, sessions = 10, 6
	execAll(t, r.holder, "DELETE FROM seen")
	g, ctx := errgroup.WithContext(t.Context())
	for i := range sessions {
		db := r.connect(t, 1+i%3)
		g.Go(func() (err error) {
			for n := 0; n < turns && err == nil; n++ {
				_, err = db.Exec(ctx, "BEGIN; DO $$ BEGIN PERFORM patient(801); INSERT INTO seen SELECT count(*) FROM seen; END $$; COMMIT")
			}
			return err
		})
	}
	require.NoError(t, g.Wait())
	require.Equal(t, turns*sessions, one[int](t, r.viewer, "SELECT count(DISTINCT value) FROM seen"))
}
