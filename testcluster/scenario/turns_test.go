package scenario

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"mtm/internal/mtm"
	"mtm/testcluster"
)

const turnTables = `CREATE TABLE counters (id int PRIMARY KEY, n int DEFAULT 0); INSERT INTO counters SELECT generate_series(1, 200);
	CREATE TABLE tags (id bigserial PRIMARY KEY, name text UNIQUE, n int DEFAULT 1);
	CREATE TABLE parents (id int PRIMARY KEY); INSERT INTO parents VALUES (1), (2);
	CREATE TABLE children (parent int REFERENCES parents ON DELETE CASCADE); INSERT INTO children VALUES (1);
	CREATE TABLE log (id bigserial PRIMARY KEY, what text); CREATE TABLE sales (id bigserial PRIMARY KEY);
	CREATE FUNCTION bump(which int) RETURNS void LANGUAGE sql AS 'UPDATE counters SET n = n + 1 WHERE id = which';
	CREATE FUNCTION count_sale() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM bump(4); RETURN NULL; END';
	CREATE TRIGGER counted AFTER INSERT ON sales FOR EACH ROW EXECUTE FUNCTION count_sale();
	CREATE PROCEDURE bump_often() LANGUAGE plpgsql AS 'BEGIN FOR i IN 1..10 LOOP PERFORM bump(20); COMMIT; END LOOP; END'`

func TestWritersTakeTurns(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	execAll(t, c.Node(1).Connect(), "CREATE ROLE clerk LOGIN", "CREATE SCHEMA AUTHORIZATION clerk", "CREATE ROLE patient LOGIN IN ROLE clerk",
		"ALTER ROLE patient SET mtm.turns = strict", "ALTER ROLE patient SET search_path = clerk")
	execSQL(t, clerk(t, c, 1), turnTables)
	for _, part := range []struct {
		name string
		run  func(*testing.T, *testcluster.Cluster)
	}{
		{"a lone writer keeps the turn", loneWriterKeepsTheTurn},
		{"rows apart, and then a hot one", nodesShareUntilRowsMeet}, // before a strict session prevents that
		{"row locks outlast the turn", rowLocksOutlastTheTurn},
		{"the later writer waits", laterWriterWaits},
		{"what cannot collide does not wait", harmlessWorkDoesNotWait},
		{"an open transaction keeps its rows", openTransactionKeepsItsRows},
		{"waiters of all nodes keep their order", waitersKeepTheirOrder},
		{"a new key is awaited once", newKeyIsAwaitedOnce},
		{"a lock that did not hold is not silent", lockWithoutAKeyIsNotSilent},
		{"a wait can be ended", waitForTheTurnEnds},
		{"check names a slow turn", slowTurnIsNamed},
		{"cycles with locks", turnsInCycles},
		{"a statement that runs again", repeatedStatementTakesTheTurn},
		{"a serializable retry", serializableRetryTakesTheTurnFirst},
		{"procedures", proceduresTakeTurns},
		{"the holder freezes", holderOfTheTurnFreezes},
		{"a lock that went with the turn is not silent", lockUnderALostTurnIsNotSilent},
	} {
		t.Run(part.name, func(t *testing.T) { part.run(t, c.For(t)) })
	}
}

func clerk(t *testing.T, c *testcluster.Cluster, node int) *pgx.Conn {
	t.Helper()
	return connectAs(t, c.Node(node), "clerk", nil, nil)
}

// leaveOpen returns a session whose open transaction has run sql.
func leaveOpen(t *testing.T, c *testcluster.Cluster, node int, sql string) *pgx.Conn {
	t.Helper()
	conn := clerk(t, c, node)
	execAll(t, conn, "BEGIN", sql)
	return conn
}

// What a writer waits for, as conditions on mtm.locks.
const (
	forRow  = "locktype IN ('tuple', 'transactionid')"
	forMark = "locktype = 'turn' AND mode = 'RowExclusiveLock'"
)

// awaitWriter returns when mtm.locks shows that waiter waits for what holder has.
func awaitWriter(t *testing.T, c *testcluster.Cluster, viewer, waiter, holder *pgx.Conn, what string) {
	t.Helper()
	awaitRows(t, c, viewer, fmt.Sprintf("SELECT (%d = ANY (blocking_pids))::text FROM mtm.locks WHERE (%s) AND NOT granted AND pid = %d",
		holder.PgConn().PID(), what, waiter.PgConn().PID()), "true")
}

// turnMetric adds up a metric over all nodes.
func turnMetric(t *testing.T, c *testcluster.Cluster, name string) (sum int) {
	t.Helper()
	for _, n := range c.Nodes() {
		found := regexp.MustCompile(`(?m)^` + regexp.QuoteMeta(name) + ` (\d+)$`).FindStringSubmatch(metricsOf(t, n))
		require.NotNil(t, found, name)
		value, err := strconv.Atoi(found[1])
		require.NoError(t, err)
		sum += value
	}
	return sum
}

const turnWaits = `mtm_lock_wait_seconds_count{kind="turn"}`

func loneWriterKeepsTheTurn(t *testing.T, c *testcluster.Cluster) {
	conn := clerk(t, c, 2)
	execAll(t, conn, "SELECT bump(1)")
	before := turnMetric(t, c, turnWaits)
	for range 20 {
		execAll(t, conn, "SELECT bump(1)")
	}
	require.Equal(t, before, turnMetric(t, c, turnWaits))
}

func laterWriterWaits(t *testing.T, c *testcluster.Cluster) {
	viewer, later := c.Node(1).Connect(), connectAs(t, c.Node(3), "patient", nil, nil)
	const upsert = "INSERT INTO tags (name) VALUES ('up') ON CONFLICT (name) DO UPDATE SET n = tags.n + 1"
	const merge = "MERGE INTO tags USING (VALUES ('m')) v (name) ON tags.name = v.name WHEN MATCHED THEN UPDATE SET n = n + 1 WHEN NOT MATCHED THEN INSERT (name) VALUES (v.name)"
	for _, k := range []struct {
		first, second, code, query string
		want                       int
	}{
		{first: "UPDATE counters SET n = n + 1 WHERE id = 2", query: "SELECT n FROM counters WHERE id = 2", want: 2},
		{first: "SELECT bump(3)", query: "SELECT n FROM counters WHERE id = 3", want: 2},
		{first: "INSERT INTO sales DEFAULT VALUES", query: "SELECT n FROM counters WHERE id = 4", want: 2},
		{first: "DELETE FROM counters WHERE id = 5", query: "SELECT count(*) FROM counters WHERE id = 5"},
		{first: "SELECT FROM counters WHERE id = 6 FOR UPDATE", second: "SELECT bump(6)", query: "SELECT n FROM counters WHERE id = 6", want: 1},
		{first: upsert, query: "SELECT n FROM tags WHERE name = 'up'", want: 2},
		{first: merge, query: "SELECT n FROM tags WHERE name = 'm'", want: 2},
		{first: "INSERT INTO tags (name) VALUES ('once') ON CONFLICT DO NOTHING", query: "SELECT count(*) FROM tags WHERE name = 'once'", want: 1},
		{first: "INSERT INTO tags (name) VALUES ('key')", code: "23505", query: "SELECT count(*) FROM tags WHERE name = 'key'", want: 1},
		{first: "INSERT INTO children VALUES (1)", second: "DELETE FROM parents WHERE id = 1", query: "SELECT count(*) FROM children"},
		{first: "DELETE FROM parents WHERE id = 2", second: "INSERT INTO children VALUES (2)", code: "23503", query: "SELECT count(*) FROM children"},
	} {
		if k.second == "" {
			k.second = k.first
		}
		holder := leaveOpen(t, c, 2, k.first)
		execAll(t, later, "BEGIN")
		done := inBackground(t, later, k.second)
		awaitWriter(t, c, viewer, later, holder, forRow+" OR "+forMark)
		execAll(t, holder, "COMMIT")
		require.Equal(t, k.code, sqlState(<-done), k.second)
		execAll(t, later, "COMMIT")
		require.Equal(t, k.want, one[int](t, holder, k.query), k.second)
	}
}

func harmlessWorkDoesNotWait(t *testing.T, c *testcluster.Cluster) {
	holder, other := leaveOpen(t, c, 1, "SELECT bump(7)"), clerk(t, c, 2)
	before := turnMetric(t, c, turnWaits)
	execAll(t, other, "SELECT count(*) FROM counters", "INSERT INTO log (what) VALUES ('x')", "CREATE TEMP TABLE mine (id int PRIMARY KEY)",
		"INSERT INTO mine VALUES (1)", "SET mtm.turns = off", "SELECT bump(8)")
	require.Equal(t, before, turnMetric(t, c, turnWaits))
	execAll(t, holder, "COMMIT")
}

func openTransactionKeepsItsRows(t *testing.T, c *testcluster.Cluster) {
	viewer, open, other := c.Node(3).Connect(), leaveOpen(t, c, 1, "SELECT bump(9)"), clerk(t, c, 2)
	execAll(t, other, "SET statement_timeout = '1min'")
	for id := 30; id < 35; id++ { // each takes the turn from the other
		execAll(t, other, "SELECT bump(10)")
		execAll(t, open, fmt.Sprintf("SELECT bump(%d)", id))
	}
	execAll(t, open, "SAVEPOINT s", "SELECT bump(35)", becomeLong)
	execAll(t, other, "SET lock_timeout = 50")
	for _, sql := range []string{"SELECT bump(9)", "SELECT bump(35)", "DELETE FROM counters WHERE id = 34", "SELECT FROM counters WHERE id = 30 FOR SHARE NOWAIT"} {
		require.Equal(t, "55P03", sqlState(execIn(t.Context(), other, true, sql)), sql)
	}
	require.Equal(t, 36, one[int](t, other, "SELECT id FROM counters WHERE id >= 30 ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED"))
	execAll(t, open, "ROLLBACK TO s")
	execAll(t, other, "RESET lock_timeout", "SELECT bump(35)", "SET mtm.turns = off")
	require.Contains(t, detailOf(execIn(t.Context(), other, true, "SELECT bump(9)")), "because mtm.turns is off")

	execAll(t, other, "RESET mtm.turns")
	done := inBackground(t, other, "SELECT bump(36); SELECT bump(9)")
	awaitWriter(t, c, viewer, other, open, forRow)
	execAll(t, open, "COMMIT")
	require.NoError(t, <-done)
	require.Equal(t, "2 1 1", one[string](t, other, "SELECT string_agg(n::text, ' ' ORDER BY id) FROM counters WHERE id IN (9, 35, 36)"))
	awaitRows(t, c, viewer, "SELECT count(*)::text FROM mtm.locks WHERE locktype = 'turn'", "0")
}

// waitersKeepTheirOrder has a first waiter that waits in its own PostgreSQL, before the holder has a key.
func waitersKeepTheirOrder(t *testing.T, c *testcluster.Cluster) {
	viewer, holder := c.Node(1).Connect(), leaveOpen(t, c, 1, "UPDATE counters SET n = 1 WHERE id = 50")
	var waiters []*pgx.Conn
	var done []<-chan error
	for i, node := range []int{1, 2, 3} {
		waiter := clerk(t, c, node)
		execAll(t, waiter, "BEGIN")
		waiters, done = append(waiters, waiter), append(done, inBackground(t, waiter, fmt.Sprintf("UPDATE counters SET n = 10 * n + %d WHERE id = 50", i+2)))
		awaitWriter(t, c, viewer, waiter, holder, forRow)
	}
	execAll(t, clerk(t, c, 2), "SELECT bump(51)")
	for i, waiter := range waiters {
		execAll(t, holder, "COMMIT")
		require.NoError(t, <-done[i])
		holder = waiter
	}
	execAll(t, holder, "COMMIT")
	require.Equal(t, 1234, one[int](t, holder, "SELECT n FROM counters WHERE id = 50"))
}

func newKeyIsAwaitedOnce(t *testing.T, c *testcluster.Cluster) {
	open, other := leaveOpen(t, c, 1, "INSERT INTO tags (name) VALUES ('open')"), clerk(t, c, 2)
	execAll(t, other, "SET statement_timeout = '800ms'", "INSERT INTO tags (name) VALUES ('beside')", "RESET statement_timeout")
	before := turnMetric(t, c, turnWaits)
	execAll(t, other, "INSERT INTO tags (name) VALUES ('after')")
	require.Equal(t, before, turnMetric(t, c, turnWaits))
	execAll(t, open, becomeLong)
	err := execIn(t.Context(), other, true, "INSERT INTO tags (name) VALUES ('open')")
	require.Equal(t, "40001", sqlState(err))
	require.Contains(t, detailOf(err), "only briefly for a new key")
	execAll(t, open, "COMMIT")
}

func lockWithoutAKeyIsNotSilent(t *testing.T, c *testcluster.Cluster) {
	reader := clerk(t, c, 2)
	execAll(t, reader, fmt.Sprintf("CREATE TABLE many AS SELECT generate_series(1, %d) AS id, 0 AS n", mtm.MaxLockedRows+1))
	bulk := leaveOpen(t, c, 1, "UPDATE many SET n = 1")
	execAll(t, reader, "BEGIN", "SELECT FROM counters WHERE id = 52 FOR UPDATE", "COMMIT")
	execAll(t, reader, "BEGIN", "SELECT FROM many WHERE id = 1 FOR UPDATE")
	require.Equal(t, "40001", stateOf(t, reader, "COMMIT"))
	execAll(t, bulk, "ROLLBACK")
	execAll(t, reader, "BEGIN", "SELECT FROM many WHERE id = 1 FOR UPDATE", "COMMIT")
}

func waitForTheTurnEnds(t *testing.T, c *testcluster.Cluster) {
	viewer, waiter := c.Node(3).Connect(), connectAs(t, c.Node(3), "patient", nil, nil)
	holder := leaveOpen(t, c, 1, "INSERT INTO tags (name) VALUES ('held')")
	done := inBackground(t, waiter, "INSERT INTO tags (name) VALUES ('cancelled')")
	awaitRows(t, c, viewer, fmt.Sprint("SELECT pg_cancel_backend(pid)::text FROM pg_stat_activity WHERE wait_event = 'advisory' AND pid = ", waiter.PgConn().PID()), "true")
	require.Equal(t, "57014", sqlState(<-done))
	execAll(t, holder, "COMMIT")
	require.Zero(t, one[int](t, holder, "SELECT count(*) FROM tags WHERE name = 'cancelled'"))
}

func slowTurnIsNamed(t *testing.T, c *testcluster.Cluster) {
	waiter, holder := connectAs(t, c.Node(3), "patient", nil, nil), leaveOpen(t, c, 2, "INSERT INTO tags (name) VALUES ('first')")
	done := inBackground(t, waiter, "INSERT INTO tags (name) VALUES ('second')")
	awaitWriter(t, c, c.Node(1).Connect(), waiter, holder, forMark)
	execAll(t, clerk(t, c, 2), "INSERT INTO log (what) VALUES ('meanwhile')")
	await(t, c, "the warning", func() error {
		if out, _ := mtmctl(t, "check", "--dev", c.Dev().Dir()); !regexp.MustCompile(`node 3: a write has waited \d+ s for the turn, while node 2 wrote`).MatchString(out) {
			return errors.New(out)
		}
		return nil
	})
	execAll(t, holder, "COMMIT")
	require.NoError(t, <-done)
}

// turnsInCycles has the holder of the turn wait for a lock whose holder waits for the turn. One server has no cycle here.
func turnsInCycles(t *testing.T, c *testcluster.Cluster) {
	locker, writer := clerk(t, c, 2), clerk(t, c, 3)
	for _, lock := range [][2]string{
		{"SELECT pg_advisory_xact_lock(1)", "SELECT pg_advisory_xact_lock(1)"},
		{"SELECT FROM counters WHERE id = 15 FOR UPDATE NOWAIT", "SELECT FROM counters WHERE id = 15 FOR UPDATE"},
		{"LOCK TABLE log", "SELECT FROM log"},
	} {
		execAll(t, locker, "BEGIN", lock[0])
		execAll(t, writer, "BEGIN", "SELECT bump(13)")
		done := inBackground(t, writer, lock[1]+"; SELECT bump(13); COMMIT")
		execAll(t, locker, "SELECT bump(14)", "COMMIT")
		require.NoError(t, <-done, lock[0])
	}
}

func repeatedStatementTakesTheTurn(t *testing.T, c *testcluster.Cluster) {
	locker, writer := clerk(t, c, 2), connectAs(t, c.Node(3), "patient", nil, nil)
	execAll(t, locker, "CREATE FUNCTION guarded() RETURNS void LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock(2), bump(16); END'", "SELECT pg_advisory_lock(2)")
	execAll(t, writer, "BEGIN")
	done := inBackground(t, writer, "SELECT guarded()")
	awaitRows(t, c, locker, "SELECT object FROM mtm.locks WHERE locktype = 'advisory' AND scope = 'cluster' AND NOT granted", "2")
	execAll(t, locker, "SELECT pg_advisory_unlock(2)")
	require.NoError(t, <-done)
	awaitRows(t, c, locker, "SELECT pid::text FROM mtm.locks WHERE locktype = 'turn' AND granted", fmt.Sprint(writer.PgConn().PID()))
	execAll(t, writer, "COMMIT")
}

func serializableRetryTakesTheTurnFirst(t *testing.T, c *testcluster.Cluster) {
	const begin, write = "BEGIN ISOLATION LEVEL SERIALIZABLE", "UPDATE counters SET n = n + 1 WHERE id = "
	loser, winner := connectAs(t, c.Node(3), "patient", nil, nil), connectAs(t, c.Node(2), "patient", nil, nil)
	execAll(t, loser, begin, "SELECT count(*) FROM counters")
	execAll(t, winner, begin, write+"17", "COMMIT")
	require.Equal(t, "40001", sqlState(execIn(t.Context(), loser, false, write+"18; COMMIT")))
	execAll(t, loser, "ROLLBACK")
	execAll(t, winner, begin, write+"17", "COMMIT")
	execAll(t, loser, begin)
	awaitRows(t, c, winner, "SELECT pid::text FROM mtm.locks WHERE locktype = 'turn' AND granted", fmt.Sprint(loser.PgConn().PID()))
	execAll(t, loser, write+"17", "COMMIT")
}

// rowLocksOutlastTheTurn has a node lock a row while the turn lets it put off the row's key.
func rowLocksOutlastTheTurn(t *testing.T, c *testcluster.Cluster) {
	const lock = "SELECT n FROM counters WHERE id = 19 FOR UPDATE"
	holder, waiter, third := clerk(t, c, 1), clerk(t, c, 2), clerk(t, c, 3)
	for _, conn := range []*pgx.Conn{holder, waiter, third, holder} {
		execAll(t, conn, "BEGIN", lock, "SELECT bump(19)", "COMMIT")
	}
	execAll(t, holder, "BEGIN", lock, "SELECT bump(19)")
	execAll(t, waiter, "BEGIN")
	done := inBackground(t, waiter, lock)
	awaitRows(t, c, third, "SELECT pid::text FROM mtm.locks WHERE locktype = 'tuple' AND NOT granted", fmt.Sprint(waiter.PgConn().PID()))
	require.Zero(t, one[int](t, third, "SELECT count(*) FROM ("+lock+" SKIP LOCKED) s"))
	execAll(t, holder, "COMMIT")
	require.NoError(t, <-done)
	require.Equal(t, 5, one[int](t, waiter, lock))
	execAll(t, waiter, "SELECT bump(19)", "COMMIT")
}

func nodesShareUntilRowsMeet(t *testing.T, c *testcluster.Cluster) {
	const shared, alone = `mtm_turns_total{result="shared"}`, `mtm_turns_total{result="alone"}`
	var hot, stop atomic.Bool
	var failed, hotCommits atomic.Int64
	var clients errgroup.Group
	for own := 1; own <= 6; own++ {
		conn := clerk(t, c, own%3+1)
		clients.Go(func() error {
			for !stop.Load() {
				id := 100 + own
				if hot.Load() {
					id = 100
				}
				switch err := execIn(t.Context(), conn, true, "UPDATE counters SET n = n + 1 WHERE id = $1", id); {
				case sqlState(err) == "40001":
					failed.Add(1)
				case err != nil:
					return err
				case id == 100:
					hotCommits.Add(1)
				}
			}
			return nil
		})
	}
	defer stop.Store(true)
	grows := func(metric string, by int) {
		from := turnMetric(t, c, metric)
		await(t, c, metric, func() error {
			if turnMetric(t, c, metric) < from+by {
				return errors.New("too few")
			}
			return nil
		})
	}
	grows(shared, 100)
	require.Zero(t, failed.Load())
	hot.Store(true)
	grows(alone, 60)
	failedFirst, sharedFirst := failed.Load(), turnMetric(t, c, shared)
	grows(alone, 100)
	stop.Store(true)
	require.NoError(t, clients.Wait())
	t.Logf("%d transactions failed when the rows began to meet", failedFirst)
	// Sharing ends at the sixth meeting of one row, and each fails a transaction of two nodes. Each of the six clients may then have one
	// admitted, and begin another before its node has seen that meeting.
	require.LessOrEqual(t, failedFirst, int64(6*2+6*2))
	require.Equal(t, failedFirst, failed.Load())
	require.Equal(t, sharedFirst, turnMetric(t, c, shared))
	require.Equal(t, hotCommits.Load(), one[int64](t, clerk(t, c, 2), "SELECT n FROM counters WHERE id = 100"))
}

func proceduresTakeTurns(t *testing.T, c *testcluster.Cluster) {
	var calls []<-chan error
	for _, n := range c.Nodes() {
		calls = append(calls, inBackground(t, connectAs(t, n, "patient", nil, nil), "CALL bump_often()"))
	}
	for _, done := range calls {
		require.NoError(t, <-done)
	}
	require.Equal(t, 30, one[int](t, clerk(t, c, 1), "SELECT n FROM counters WHERE id = 20"))
}

// holderOfTheTurnFreezes loses the holder of a row, which is the lock master too.
func holderOfTheTurnFreezes(t *testing.T, c *testcluster.Cluster) {
	holder, waiter := leaveOpen(t, c, 1, "SELECT bump(21)"), connectAs(t, c.Node(2), "patient", nil, nil)
	done := inBackground(t, waiter, "SELECT bump(21)")
	awaitWriter(t, c, c.Node(3).Connect(), waiter, holder, forRow)
	before := turnMetric(t, c, `mtm_turns_total{result="overdue"}`)
	c.Node(1).Freeze()
	require.NoError(t, <-done)
	c.Node(1).Thaw()
	c.WaitOnline()
	require.Equal(t, before, turnMetric(t, c, `mtm_turns_total{result="overdue"}`))
	require.Error(t, execIn(t.Context(), holder, false, "COMMIT"))
	require.NoError(t, execIn(t.Context(), clerk(t, c, 1), true, "SELECT bump(21)"))
	require.Equal(t, 2, one[int](t, waiter, "SELECT n FROM counters WHERE id = 21"))
	c.RequireEqual()
}

// lockUnderALostTurnIsNotSilent has rows locked without their keys, since no other node wants the turn until theirs is excluded.
func lockUnderALostTurnIsNotSilent(t *testing.T, c *testcluster.Cluster) {
	const direct, nested = "SELECT FROM counters WHERE id = 22 FOR UPDATE", "SELECT hold(23)"
	other := connectAs(t, c.Node(2), "patient", nil, nil)
	execAll(t, other, "CREATE FUNCTION hold(which int) RETURNS int LANGUAGE sql AS 'SELECT n FROM counters WHERE id = which FOR UPDATE'", "SELECT bump(24)")
	holders := []*pgx.Conn{leaveOpen(t, c, 3, direct), leaveOpen(t, c, 3, nested)}
	c.Node(3).FreezeMtmd()
	execAll(t, other, "BEGIN", direct, nested, "COMMIT")
	c.Node(3).ThawMtmd()
	c.WaitOnline()
	for _, holder := range holders {
		require.Equal(t, "40001", stateOf(t, holder, "COMMIT"))
	}
}
