package logrep_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/testutil/testsize"
	"mtm/logrep/apply"
	"mtm/logrep/applymissed"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
)

func TestBlockedByAPreparedTransaction(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v int); CREATE TABLE u (id int PRIMARY KEY); INSERT INTO t VALUES (1, 0)")
	for _, hold := range []string{
		"UPDATE t SET v = 9",
		"SAVEPOINT a; UPDATE t SET v = 9", // the lock of a sub-transaction
		"LOCK TABLE t IN SHARE MODE",
	} {
		p.B.Exec("BEGIN; " + hold + "; PREPARE TRANSACTION 'mtm-2-1-77'")
		c := p.Prepare("UPDATE t SET v = v + 1", "INSERT INTO u VALUES (1)")
		p.Applier.Apply(c.GID, 0, c.Payload)
		pair := pgtest.Wait(t, p.Sink.Blocks, "Blocked")
		require.Equal(t, [2]mtm.GID{c.GID, {Origin: 2, Gen: 1, Seq: 77}}, pair, hold)
		p.Applier.Cancel(c.GID)
		r := pgtest.Wait(t, p.Sink.Applies, "Applied")
		require.Equal(t, mtm.CodeSerialization, r.Err.Code)
		for len(p.Sink.Blocks) > 0 {
			<-p.Sink.Blocks
		}
		p.Finish(c.GID, false)
		p.B.Exec("ROLLBACK PREPARED 'mtm-2-1-77'")
		require.Empty(t, p.B.Rows("SELECT gid FROM pg_prepared_xacts WHERE database = current_database()"))
	}
}

func TestCancelSession(t *testing.T) {
	p := newPair(t)
	conn := p.B.Session()
	pgtest.Until(t, "the monitor runs", func() bool { return p.Applier.CancelSession(conn.PID()) == nil }) // and connects
	for range 2 {
		done := make(chan error)
		go func() { done <- postgres.Run(context.Background(), conn, "SELECT pg_sleep(100)") }()
		pgtest.Until(t, "it sleeps", func() bool {
			return len(p.B.Rows(fmt.Sprintf("SELECT 1 FROM pg_stat_activity WHERE pid = %d AND wait_event = 'PgSleep'", conn.PID()))) == 1
		})
		require.NoError(t, p.Applier.CancelSession(conn.PID()))
		require.ErrorContains(t, <-done, "57014")
	}
	require.ErrorIs(t, apply.NewApplier(p.B.Cfg, p.Sink).CancelSession(conn.PID()), apply.ErrMonitorBusy, "it does not run")
}

func TestAnotherWorkerBlocks(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0), (2, 0)")
	p.B.Exec("BEGIN; UPDATE t SET v = 9 WHERE id = 2; PREPARE TRANSACTION 'mtm-2-1-77'")
	first := p.Prepare("UPDATE t SET v = v + 1 WHERE id = 1", "UPDATE t SET v = v + 1 WHERE id = 2")
	p.FinishA.Finish(first.GID, true)
	pgtest.Wait(t, p.Sink.Finishes, "Finished")
	p.Applier.Apply(first.GID, 0, first.Payload) // holds row 1, waits for row 2
	require.Equal(t, first.GID, pgtest.Wait(t, p.Sink.Blocks, "Blocked")[0])
	second := p.Prepare("UPDATE t SET v = v + 1 WHERE id = 1")
	p.Applier.Apply(second.GID, 0, second.Payload)
	pgtest.Until(t, "the second waits for the first", func() bool {
		return pgtest.Wait(t, p.Sink.Blocks, "Blocked") == [2]mtm.GID{second.GID, first.GID}
	})
	p.B.Exec("ROLLBACK PREPARED 'mtm-2-1-77'")
	require.Equal(t, pgtest.Applied{GID: first.GID}, pgtest.Wait(t, p.Sink.Applies, "Applied"))
	p.FinishB.Finish(first.GID, true)
	pgtest.Wait(t, p.Sink.Finishes, "Finished")
	require.Equal(t, pgtest.Applied{GID: second.GID}, pgtest.Wait(t, p.Sink.Applies, "Applied"))
	p.Finish(second.GID, true)
	p.Same("t")
}

// TestWorkersConnectAheadOfWork: once, and what comes then starts no process.
func TestWorkersConnectAheadOfWork(t *testing.T) {
	testsize.Long(t)
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY)")
	workers := func() []string {
		return p.B.Rows("SELECT pid FROM pg_stat_activity WHERE application_name = '" + postgres.AppApply + "' AND datname = current_database() ORDER BY 1")
	}
	warm := p.B.Cfg.HotWorkers * 3 / 4
	p.Applier.Warm()
	pgtest.Until(t, "they are there", func() bool { return len(workers()) == warm })
	before := workers()
	p.Applier.Warm()
	p.Commit("INSERT INTO t VALUES (1)")
	p.Same("t")
	require.Equal(t, before, workers())

	p.Applier.Touch()
	pgtest.Until(t, "each has looked at the table", func() bool {
		return p.B.Rows("SELECT count(*) FROM pg_stat_activity WHERE application_name = '" + postgres.AppApply +
			"' AND datname = current_database() AND state = 'idle' AND query LIKE '%SELECT FROM ONLY \"public\".\"t\"%'")[0] == fmt.Sprintf("|%d", warm)
	})
	p.Commit("INSERT INTO t VALUES (2)")
	p.Same("t")
	require.Equal(t, before, workers())
}

// TestWorkersThatWarmUpWaitForNobody: DDL that is prepared may itself wait for what they would be asked to apply.
func TestWorkersThatWarmUpWaitForNobody(t *testing.T) {
	testsize.Long(t)
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE u (id int PRIMARY KEY)")
	p.Commit("INSERT INTO t VALUES (1)") // the catalog knows it
	p.B.Exec("BEGIN; ALTER TABLE t ADD w int; PREPARE TRANSACTION 'mtm-2-1-77'")
	p.Applier.Warm()
	for i := range 3 {
		p.Applier.Touch()
		p.Commit(fmt.Sprintf("INSERT INTO u VALUES (%d)", i))
	}
	pgtest.Until(t, "all are there, and idle", func() bool { // more than warmed up if a transaction had to wait for one
		workers, idle := p.Applier.Workers()
		return workers >= p.B.Cfg.HotWorkers*3/4 && idle == workers
	})
	p.Applier.Touch()
	p.Commit("INSERT INTO u VALUES (9)")
	p.B.Exec("ROLLBACK PREPARED 'mtm-2-1-77'")
}

// TestWorkersWithoutASessionAreAskedLast: they would refuse what others can apply.
func TestWorkersWithoutASessionAreAskedLast(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY)")
	p.Commit("INSERT INTO t VALUES (0)")
	root, err := pgconn.Connect(t.Context(), p.B.PG.DSN("postgres"))
	require.NoError(t, err)
	defer postgres.CloseConn(root)
	db := p.B.Rows("SELECT current_database()")[0][1:]
	require.NoError(t, postgres.Run(t.Context(), root, "ALTER DATABASE "+db+" ALLOW_CONNECTIONS false"))
	defer postgres.Run(t.Context(), root, "ALTER DATABASE "+db+" ALLOW_CONNECTIONS true") //nolint:errcheck // it is dropped
	p.Applier.Warm()
	pgtest.Until(t, "one has tried", func() bool {
		_, idle := p.Applier.Workers()
		return idle > 1
	})
	for i := range 3 {
		c := p.Prepare(fmt.Sprintf("INSERT INTO t VALUES (%d)", i+1))
		require.Nil(t, p.Apply(c))
		p.Finish(c.GID, true)
	}
}

// TestWhatIsLoggedDoesNotHoldUpWorkers: PostgreSQL tells them of lock waits as of what it logs.
func TestWhatIsLoggedDoesNotHoldUpWorkers(t *testing.T) {
	testsize.Long(t)
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t SELECT g, '' FROM generate_series(1, 3000) g")
	p.B.Exec("ALTER DATABASE " + p.B.Rows("SELECT current_database()")[0][1:] + " SET log_statement = 'all'")
	update := "UPDATE t SET v = repeat(md5(id::text || v), 100)" // more than sockets hold
	sink := pgtest.NewSink()
	a := apply.NewApplier(p.B.Cfg, sink)
	p.Run(a.Run)
	c := p.Prepare(update)
	a.Apply(c.GID, 0, c.Payload)
	require.Equal(t, pgtest.Applied{GID: c.GID}, pgtest.Wait(t, sink.Applies, "Applied"))
	p.Finish(c.GID, true)
	r, recovered := p.Recovery()
	c = p.Committed(update)
	r.Apply(c.GID, 1, c.Payload)
	recovered.Reach(1)
	p.Same("t")
}

func TestAClientInTheWayLoses(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0)")
	ctx := t.Context()
	for i, statement := range []string{"", "SELECT pg_sleep(60)"} {
		client := p.B.Session()
		require.NoError(t, postgres.Run(ctx, client, "BEGIN; UPDATE t SET v = 5"))
		result := make(chan error, 1)
		if statement != "" {
			go func() { result <- postgres.Run(context.Background(), client, statement) }()
			pgtest.Until(t, "it sleeps", func() bool { // else it would be idle, and be terminated
				return len(p.B.Rows(fmt.Sprint("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND pid = ", client.PID()))) > 0
			})
		}
		p.Commit(fmt.Sprintf("UPDATE t SET v = %d", i+1))
		pgtest.Until(t, "it is told of", func() bool { return pgtest.Wait(t, p.Sink.Conflicts, "Conflict") == client.PID() }) // the last one maybe twice
		if statement != "" {
			require.Equal(t, "57014", pgpool.SQLState(<-result))
		} else {
			require.Error(t, postgres.Run(ctx, client, "SELECT 1"))
		}
	}
	// One that the gateway takes care of is left to it.
	p.Sink.Handled = true
	client := p.B.Session()
	require.NoError(t, postgres.Run(ctx, client, "BEGIN; UPDATE t SET v = 5"))
	c := p.Prepare("UPDATE t SET v = 7")
	p.Applier.Apply(c.GID, 0, c.Payload)
	pgtest.Until(t, "two reports", func() bool { return pgtest.Wait(t, p.Sink.Conflicts, "Conflict") == client.PID() })
	require.NoError(t, postgres.Run(ctx, client, "ROLLBACK"))
	require.Nil(t, pgtest.Wait(t, p.Sink.Applies, "Applied").Err)
	p.Finish(c.GID, true)
}

func TestWaitingWorkersDoNotHoldOthers(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t SELECT g, 0 FROM generate_series(1, 100) g")
	p.B.Exec("BEGIN; UPDATE t SET v = 9; PREPARE TRANSACTION 'mtm-2-1-77'")
	var held []pgtest.Captured
	for i := range 40 { // more than the hot set
		c := p.Prepare(fmt.Sprintf("UPDATE t SET v = 1 WHERE id = %d", i+1))
		held = append(held, c)
		p.Applier.Apply(c.GID, 0, c.Payload)
	}
	c := p.Prepare("INSERT INTO t VALUES (1000, 0)")
	require.Nil(t, p.Apply(c))
	p.Finish(c.GID, true)
	p.B.Exec("ROLLBACK PREPARED 'mtm-2-1-77'")
	for range held {
		require.Nil(t, pgtest.Wait(t, p.Sink.Applies, "Applied").Err)
	}
	for _, c := range held {
		p.FinishA.Finish(c.GID, true)
		p.FinishB.Finish(c.GID, true)
	}
	for range 2 * len(held) {
		pgtest.Wait(t, p.Sink.Finishes, "Finished")
	}
	require.Equal(t, 101, p.Same("t"))
	require.Len(t, p.Sink.Seen, 41)
	for gid, n := range p.Sink.Seen {
		require.Equal(t, 1, n, gid.String())
	}
}

// TestTheOldestIsApplied: it may be what all others wait for, so it finds a worker, however many wait.
func TestTheOldestIsApplied(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t SELECT g, 0 FROM generate_series(1, 9) g")
	cfg := p.B.Cfg
	cfg.MaxWorkers = 2
	sink := pgtest.NewSink()
	applier := apply.NewApplier(cfg, sink)
	p.Run(applier.Run)
	p.B.Exec("BEGIN; UPDATE t SET v = 9 WHERE id < 5; PREPARE TRANSACTION 'mtm-2-1-77'")
	var jobs []pgtest.Captured
	for i, id := range []int{1, 2, 3, 9} {
		jobs = append(jobs, p.Prepare(fmt.Sprintf("UPDATE t SET v = 1 WHERE id = %d", id)))
		applier.Apply(jobs[i].GID, []uint64{20, 30, 40, 10}[i], jobs[i].Payload) // the last is the oldest
		if i < cfg.MaxWorkers {
			pgtest.Until(t, "it waits", func() bool { return pgtest.Wait(t, sink.Blocks, "Blocked")[0] == jobs[i].GID })
		}
	}
	refused := pgtest.Wait(t, sink.Applies, "Applied")
	require.Equal(t, jobs[1].GID, refused.GID)
	require.Equal(t, mtm.CodeSerialization, refused.Err.Code)
	require.Contains(t, refused.Err.Detail, "too many")
	require.Equal(t, pgtest.Applied{GID: jobs[3].GID}, pgtest.Wait(t, sink.Applies, "Applied"))
	p.B.Exec("ROLLBACK PREPARED 'mtm-2-1-77'")
	for range 2 {
		require.Nil(t, pgtest.Wait(t, sink.Applies, "Applied").Err)
	}
	for i, c := range jobs {
		p.Finish(c.GID, i != 1)
	}
}

func TestApplyAgainAfterARestart(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0)")
	c := p.Prepare("UPDATE t SET v = 1")
	require.Nil(t, p.Apply(c))
	e, err := applymissed.Inherit(t.Context(), p.B.Cfg) // ends the workers' sessions, as at a start
	require.NoError(t, err)
	require.Equal(t, []mtm.GID{c.GID}, e.Prepared)
	sink := pgtest.NewSink()
	second := apply.NewApplier(p.B.Cfg, sink)
	p.Run(second.Run)
	second.Apply(c.GID, 0, c.Payload)
	require.Equal(t, pgtest.Applied{GID: c.GID}, pgtest.Wait(t, sink.Applies, "Applied"))
	// The first does not know that it is prepared and runs into its lock.
	require.Nil(t, p.Apply(c))
	p.Finish(c.GID, true)
	require.Equal(t, 1, p.Same("t"))
}

func TestWorkersThatLoseTheirConnectionTryAgain(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0)")
	p.Commit("UPDATE t SET v = 1")
	kill := "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE datname = current_database() AND application_name IN ('mtm_apply', 'mtm_finish')"
	p.B.Exec(kill)
	p.Commit("UPDATE t SET v = 2")
	p.B.Exec("BEGIN; UPDATE t SET v = 9; PREPARE TRANSACTION 'mtm-2-1-77'")
	c := p.Prepare("UPDATE t SET v = 3")
	p.Applier.Apply(c.GID, 0, c.Payload)
	pgtest.Wait(t, p.Sink.Blocks, "Blocked")
	p.B.Exec(kill)
	p.B.Exec("ROLLBACK PREPARED 'mtm-2-1-77'")
	require.Nil(t, pgtest.Wait(t, p.Sink.Applies, "Applied").Err)
	p.Finish(c.GID, true)
	p.Same("t")
	require.Equal(t, []string{"|1|3"}, p.B.Rows("SELECT * FROM t"))
}

func TestBadPayloadsAreRefused(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v int)")
	good := p.Prepare("INSERT INTO t VALUES (1, 1)")
	for n := range len(good.Payload.Data) {
		bad := good
		bad.Payload.Data = good.Payload.Data[:n]
		require.NotNil(t, p.Apply(bad), "cut at %d", n)
		bad.Payload.Data = append([]byte(nil), good.Payload.Data...)
		bad.Payload.Data[n] ^= 0x41
		if p.Apply(bad) == nil {
			p.FinishB.Finish(bad.GID, false)
			pgtest.Wait(t, p.Sink.Finishes, "Finished")
		}
	}
	require.NotNil(t, p.Apply(pgtest.Captured{GID: good.GID, Payload: mtm.Payload{Spill: "nowhere"}}))
	require.Nil(t, p.Apply(good))
	p.Finish(good.GID, true)
	require.Equal(t, 1, p.Same("t"))
}

func TestCancel(t *testing.T) {
	testsize.Long(t)
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'a')")
	cfg := p.B.Cfg
	cfg.MaxWorkers = 1
	sink := pgtest.NewSink()
	applier := apply.NewApplier(cfg, sink)
	p.Run(applier.Run)
	p.B.Exec("BEGIN; UPDATE t SET v = 'b'; PREPARE TRANSACTION 'mtm-2-1-77'")
	running, queued := p.Prepare("UPDATE t SET v = 'c'"), p.Prepare("INSERT INTO t VALUES (2, 'x')")
	applier.Apply(running.GID, 0, running.Payload)
	pgtest.Wait(t, sink.Blocks, "Blocked")
	applier.Apply(queued.GID, 0, queued.Payload)
	applier.Cancel(mtm.GID{Origin: 3, Gen: 1, Seq: 1}) // unknown: ignored
	for _, c := range []pgtest.Captured{queued, running} {
		applier.Cancel(c.GID)
		r := pgtest.Wait(t, sink.Applies, "Applied")
		require.Equal(t, c.GID, r.GID)
		require.Equal(t, mtm.CodeSerialization, r.Err.Code)
		p.Finish(c.GID, false)
	}
	p.B.Exec("ROLLBACK PREPARED 'mtm-2-1-77'")
	// In the middle of a large one, that is over before its end is read.
	large := p.Prepare("INSERT INTO t SELECT g, repeat('x', 100) FROM generate_series(1000, 200000) g")
	applier.Apply(large.GID, 0, large.Payload)
	pgtest.Until(t, "rows arrive", func() bool {
		return len(p.B.Rows("SELECT 1 WHERE pg_relation_size('t') > 8192")) > 0
	})
	applier.Cancel(large.GID)
	require.NotNil(t, pgtest.Wait(t, sink.Applies, "Applied").Err)
	applier.Apply(large.GID, 0, large.Payload) // and again, from the start
	require.Nil(t, pgtest.Wait(t, sink.Applies, "Applied").Err)
	p.Finish(large.GID, true)
	require.Equal(t, 199002, p.Same("t"))
}

// Functions of indexes and ALWAYS triggers name things without a schema; values are still spelled with one.
func TestFunctionsFindWhatTheyName(t *testing.T) {
	p := newPair(t, "CREATE TABLE log (n int PRIMARY KEY); CREATE TABLE t (id int, r regclass)",
		"CREATE FUNCTION inner_one(int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT $1 + 1'",
		"CREATE FUNCTION outer_one(int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN inner_one($1); END'",
		"CREATE INDEX ON t (outer_one(id)); ALTER TABLE t REPLICA IDENTITY FULL",
		"CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM 1 FROM log; RETURN NEW; END'",
		"CREATE TRIGGER note BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION note(); ALTER TABLE t ENABLE ALWAYS TRIGGER note")
	p.Commit("INSERT INTO t VALUES (1, 'log')")
	p.Commit("INSERT INTO t SELECT g, 'log' FROM generate_series(2, 100) g")
	p.Commit(pgtest.Join([]string{"INSERT INTO t VALUES (101, 't')"}, pgtest.Text("ALTER TABLE t ADD x int"), []string{"INSERT INTO t VALUES (102, 't')"})...)
	require.Equal(t, 102, p.Same("t"))
}

// A copy of a catalog holds expressions in a form that PostgreSQL writes and does not read.
func TestACopyOfACatalog(t *testing.T) {
	p := newPair(t, "CREATE TABLE parted (a int) PARTITION BY LIST (a); CREATE TABLE part PARTITION OF parted FOR VALUES IN (7)")
	p.Commit(pgtest.Text("CREATE TABLE copied AS SELECT * FROM pg_class")...)
	p.Commit("ALTER TABLE copied REPLICA IDENTITY FULL")
	p.Commit("UPDATE copied SET relpartbound = NULL WHERE relname <> 'part'", "UPDATE copied SET relname = 'p' WHERE relname = 'part'")
	require.Greater(t, p.Same("copied"), 300)
	require.Equal(t, []string{"|FOR VALUES IN (7)"}, p.B.Rows("SELECT pg_get_expr(relpartbound, 0) FROM copied WHERE relname = 'p'"))
}

// TestRivalsAreToldOfBeforeTheyMeet: neither need wait for a lock first.
func TestRivalsAreToldOfBeforeTheyMeet(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0), (2, 0)")
	other := mtm.GID{Origin: 2, Gen: 1, Seq: 77}
	first := p.Prepare("UPDATE t SET v = v + 1 WHERE id = 1")
	p.B.Cfg.Catalog.Rivals.Enter(other, first.Payload) // as if node 2 had captured the same change
	p.Applier.Apply(first.GID, 0, first.Payload)
	require.Equal(t, [2]mtm.GID{first.GID, other}, pgtest.Wait(t, p.Sink.Blocks, "Blocked"))
	require.Equal(t, [2]mtm.GID{other, first.GID}, pgtest.Wait(t, p.Sink.Blocks, "Blocked"))
	require.Nil(t, pgtest.Wait(t, p.Sink.Applies, "Applied").Err)
	p.Finish(first.GID, true)
	require.Equal(t, 1, p.B.Cfg.Catalog.Rivals.Len())
	// The origin hears of it before it hears of the transaction.
	p.A.Cfg.Catalog.Rivals.Enter(other, first.Payload)
	second := p.Prepare("DELETE FROM t WHERE id = 1")
	require.Equal(t, [2]mtm.GID{other, second.GID}, pgtest.Wait(t, p.Sink.Blocks, "Blocked"))
	require.Equal(t, [2]mtm.GID{second.GID, other}, pgtest.Wait(t, p.Sink.Blocks, "Blocked"))
	require.Nil(t, p.Apply(second))
	p.Finish(second.GID, true)
	require.Equal(t, 1, p.A.Cfg.Catalog.Rivals.Len())
	p.Same("t")
}
