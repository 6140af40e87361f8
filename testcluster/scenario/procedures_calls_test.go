package scenario

import (
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
	"mtm/testcluster"
)

// batchOutcome sends statements with one Sync, on an empty table. It returns the SQLSTATE, the number of results if there is none, and the rows.
func (b *batcher) batchOutcome(t *testing.T, statements ...string) []string {
	t.Helper()
	execSQL(t, b.Conn, "DELETE FROM done")
	var batch pgconn.Batch
	for _, sql := range statements {
		batch.ExecParams(sql, nil, nil, nil, nil)
	}
	results, err := b.PgConn().ExecBatch(t.Context(), &batch).ReadAll()
	said := fmt.Sprint(len(results), " results")
	if failure, ok := errors.AsType[*pgconn.PgError](err); ok {
		said = failure.Code
	} else {
		require.NoError(t, err)
	}
	status := b.PgConn().TxStatus()
	if status != 'I' {
		execSQL(t, b.Conn, "ROLLBACK")
	}
	execSQL(t, b.Conn, "RESET search_path")
	return []string{said, string(status), one[string](t, b.Conn, doneRows)}
}

// callsInBatches compares with the plain server, which from PostgreSQL 18 on lets only the first statement of a batch commit.
func callsInBatches(t *testing.T, c *testcluster.Cluster, plain, db *batcher) {
	t.Helper()
	const insert = "INSERT INTO done (n) VALUES (70)"
	for _, batch := range [][]string{
		{"CALL spans(1)", "CALL spans(11)"},
		{"CALL spans(1)", insert, "SELECT note(71)"},
		{insert, "CALL spans(1)", insert},
		{insert, "CALL batch(2)", "CALL careful(1)"},
		{insert, "CALL spans(5)"},
		{"CALL spans(1)", "CALL spans(4)", insert},
		{"CALL spans(1)", "SELECT 1 / 0"},
		{"CALL spans(1)", "CALL nothing()"},
		{"CALL spans(1)", "BEGIN", insert, "CALL spans(11)"},
		{"CALL spans(1)", "ROLLBACK", "CALL spans(11)", "COMMIT", "SELECT note(71)", "CALL careful(1)"},
		{"BEGIN", insert, "COMMIT", "DO $$ BEGIN PERFORM note(1); COMMIT; PERFORM note(2); END $$"},
		{"SET search_path = other, public", "CALL purge(1)"},
		{"DO $$ BEGIN PERFORM pg_advisory_xact_lock(2), note(1); COMMIT; END $$", "CALL spans(11)"},
		{"DO $$ BEGIN PERFORM pg_advisory_xact_lock(2), note(1); COMMIT; PERFORM note(5); END $$", insert},
		{"CALL other.careful(1)", "DO $$ BEGIN PERFORM note(2); END $$", "CALL spans(11)"},
		{"CALL careful(1)", "CALL in_sql(2)", "CALL careful(3)"},
		slices.Repeat([]string{"CALL careful(1) -- " + strings.Repeat("x", 9000)}, 20), // the gateway runs it in parts
		append(slices.Repeat([]string{"CALL spans(1) -- " + strings.Repeat("x", 9000)}, 10), "SELECT 1 / 0"),
	} {
		want := plain.batchOutcome(t, batch...)
		require.Equal(t, want, db.batchOutcome(t, batch...), "%.300q", batch)
		requireOnAll(t, c, want[len(want)-1], doneRows)
	}
	// The gateway cannot copy these, or needs a block before them. They must not commit past it.
	for _, batch := range [][]string{
		{"CALL spans(1)", `CALL U&"spans"(11)`},
		{"SELECT FROM done FOR UPDATE", "CALL spans(11)"},
		{"CALL spans(1)", `DO E'BEGIN PERFORM note(11); \103OMMIT; END'`},
		{"CALL spans(1)", "DO $$ BEGIN DEALLOCATE ALL; EXECUTE 'PREPARE _mtm_once AS SELECT'; COMMIT; END $$", `CALL U&"spans"(11)`},
	} {
		got := db.batchOutcome(t, batch...)
		require.Equal(t, "2D000", got[0], batch)
		require.NotContains(t, got[2], "11")
		requireOnAll(t, c, got[2], doneRows)
		require.NoError(t, db.DeallocateAll(t.Context()))
	}
}

// callsOfAnySize go beyond what the gateway keeps for a retry, and beyond what it tokenizes.
func callsOfAnySize(t *testing.T, c *testcluster.Cluster, db *batcher) {
	t.Helper()
	for _, size := range []int{100_000, 5_000_000} {
		pad, want := strings.Repeat("x", size), fmt.Sprint("1 ", size+2)
		for _, extended := range []bool{false, true} {
			require.Equal(t, []string{"CALL []", want}, db.outcome(t, "/* (job) */ CALL spans(1, '"+pad+"')", extended))
		}
		execSQL(t, db.Conn, "DELETE FROM done")
		require.NoError(t, execIn(t.Context(), db.Conn, false, "CALL spans($1, $2)", 1, pad))
		requireOnAll(t, c, want, doneRows)
		require.Equal(t, "42601", db.outcome(t, "CALL spans(1, '"+strings.Repeat(pad, 5_000_000/size)+"'); COMMIT", false)[0][:5])
	}
}

func callsResolveAlike(t *testing.T, c *testcluster.Cluster, plain, db *batcher) {
	t.Helper()
	for _, path := range []string{"other, public", "public, other", "public", "other, public"} {
		for _, b := range []*batcher{plain, db} {
			execSQL(t, b.Conn, "SET search_path = "+path)
		}
		for _, sql := range []string{"CALL purge(1)", "CALL purge(1, 2)", "CALL purge('a'::text, 'b'::text)", "CALL purge('a'::text)", "CALL purges()"} {
			require.Equal(t, plain.outcome(t, sql, false), db.outcome(t, sql, false), "%s on %s", sql, path)
		}
	}
	// A session with another path must not change the code of a call that runs.
	execSQL(t, db.Conn, `CREATE PROCEDURE other.twin() LANGUAGE plpgsql AS 'BEGIN COMMIT; END'; CREATE PROCEDURE public.twin() LANGUAGE plpgsql AS 'BEGIN COMMIT; END';
		CREATE PROCEDURE public.twins() LANGUAGE plpgsql AS 'BEGIN CALL twin(); END'`)
	for _, path := range []string{"public", "public, other"} {
		execSQL(t, db.Conn, "SET search_path = "+path)
		execSQL(t, db.Conn, "CALL twins()")
	}
	require.Equal(t, 2, one[int](t, c.Node(1).ConnectPg(), "SELECT count(*) FROM pg_proc WHERE starts_with(proname, 'twins_')"))
	require.Equal(t, "2D000", db.outcome(t, "CALL purge(n => 1)", false)[0][:5], "the gateway does not follow named arguments across schemas")
	for _, b := range []*batcher{plain, db} {
		execSQL(t, b.Conn, "RESET search_path")
	}
}

func copiesFollowOriginals(t *testing.T, c *testcluster.Cluster, db *batcher) {
	t.Helper()
	const define = `CREATE OR REPLACE PROCEDURE signs(m mood DEFAULT 'calm') LANGUAGE plpgsql AS $$ DECLARE me text; BEGIN
		GET DIAGNOSTICS me = PG_CONTEXT; RAISE NOTICE '%%', upper(split_part(me, '(', 1)); COMMIT; PERFORM note(%d); END $$`
	const copies = "SELECT coalesce(string_agg(oid || ' ' || xmin, ', '), '') FROM pg_proc WHERE pronamespace = 'mtm'::regnamespace AND proname ~ '^signs'"
	peer, pg := newBatcher(t, c.Node(2).URL()), c.Node(1).ConnectPg()
	execSQL(t, db.Conn, "CREATE TYPE mood AS ENUM ('calm'); "+fmt.Sprintf(define, 1))
	first := db.outcome(t, "CALL signs()", false)
	require.Contains(t, first[0], "SIGNS")
	made := one[string](t, pg, copies)
	require.Regexp(t, `^\d+ \d+$`, made)
	require.Equal(t, first, newBatcher(t, c.Node(1).URL()).outcome(t, "CALL public.signs()", true))
	require.Equal(t, first[0], peer.outcome(t, "DO $$ BEGIN CALL signs(); END $$", false)[0])
	require.Equal(t, made, one[string](t, pg, copies))

	name := one[string](t, pg, "SELECT oid::regproc::text FROM pg_proc WHERE pronamespace = 'mtm'::regnamespace AND proname ~ '^signs'")
	require.Equal(t, "0A000", db.outcome(t, "CALL "+name+"()", false)[0][:5])

	for n := 6; n < 12; n++ {
		execSQL(t, peer.Conn, fmt.Sprintf(define, n))
		require.Equal(t, []string{first[0], "CALL []", fmt.Sprint(n)}, db.outcome(t, "CALL signs()", false))
	}
	require.Equal(t, []string{"2D000", "I", ""}, db.batchOutcome(t, "SELECT run($x$"+fmt.Sprintf(define, 1)+"$x$)", "CALL signs()"))
	dump, err := exec.CommandContext(t.Context(), testcluster.Program(c.Node(1).Info().PgBin, "pg_dump"), "-s", "-d", c.Node(1).PgURL()).Output()
	require.NoError(t, err)
	require.Contains(t, string(dump), "PROCEDURE public.signs(")
	require.NotContains(t, string(dump), "signs_")

	execSQL(t, db.Conn, "CREATE PROCEDURE fresh(commits bool) LANGUAGE plpgsql AS 'BEGIN IF commits THEN COMMIT; END IF; END'")
	dropper := newBatcher(t, c.Node(1).URL())
	execSQL(t, dropper.Conn, "BEGIN; DROP PROCEDURE fresh")
	require.Equal(t, "CALL []", db.outcome(t, "CALL fresh(false)", false)[0])
	require.Equal(t, "40001", db.outcome(t, "CALL fresh(true)", false)[0][:5])
	execSQL(t, dropper.Conn, "ROLLBACK")

	_, err = dropper.PgConn().Prepare(t.Context(), "gone", "CALL fresh(true)", nil)
	require.NoError(t, err)
	execSQL(t, dropper.Conn, "DO $$ BEGIN COMMIT; DEALLOCATE ALL; PERFORM note(1); END $$")
	require.Equal(t, "26000", sqlState(dropper.PgConn().ExecPrepared(t.Context(), "gone", nil, nil, nil).Read().Err))

	execSQL(t, peer.Conn, "DROP TYPE mood CASCADE")
	requireOnAll(t, c, "", copies)
	require.Zero(t, one[int](t, pg, "SELECT count(*) FROM pg_depend WHERE classid = 'pg_proc'::regclass AND objid NOT IN (SELECT oid FROM pg_proc)"))
}

// unreachedEndsChangeNothing: a call that reaches no COMMIT or ROLLBACK is retried, may be SERIALIZABLE, and may change roles.
func unreachedEndsChangeNothing(t *testing.T, c *testcluster.Cluster, db *batcher) {
	t.Helper()
	const calls = 15
	execSQL(t, db.Conn, `CREATE TABLE account AS SELECT 0 n; ALTER TABLE account ADD id int PRIMARY KEY DEFAULT 1;
		CREATE PROCEDURE credit() LANGUAGE plpgsql AS 'BEGIN UPDATE account SET n = n + 1; EXCEPTION WHEN others THEN ROLLBACK; RAISE; END'`)
	var clients sync.WaitGroup
	for i, n := range c.Nodes() {
		conn := newBatcher(t, n.URL()).PgConn()
		clients.Go(func() {
			for range calls {
				var batch pgconn.Batch
				for range i + 1 {
					batch.ExecParams("CALL credit()", nil, nil, nil, nil)
				}
				assert.NoError(t, conn.ExecBatch(t.Context(), &batch).Close())
			}
		})
	}
	clients.Wait()
	requireOnAll(t, c, fmt.Sprint(6*calls), "SELECT n::text FROM account")

	serializable := newBatcher(t, c.Node(1).URL())
	execSQL(t, serializable.Conn, "SET default_transaction_isolation = serializable")
	require.Equal(t, []string{"CALL []", "1"}, serializable.outcome(t, "CALL careful(1)", false))
	requireOnAll(t, c, "1", doneRows)

	execSQL(t, c.Node(1).Connect(), "ALTER ROLE batcher CREATEROLE")
	for _, extended := range []bool{false, true} {
		for i, end := range []string{"EXCEPTION WHEN duplicate_object THEN ROLLBACK;", "COMMIT; PERFORM note(1);", "ROLLBACK; PERFORM note(1);"} {
			role := fmt.Sprintf("made_%t_%d", extended, i)
			require.Equal(t, "DO []", db.outcome(t, "DO $$ BEGIN CREATE ROLE "+role+"; "+end+" END $$", extended)[0])
			requireOnAll(t, c, fmt.Sprint(i < 2), "SELECT (to_regrole('"+role+"') IS NOT NULL)::text")
		}
	}
}

// lostConflictsAre40001 has the second transaction of a call lose conflicts at any step of its commit, to which a cancel request may come late.
func lostConflictsAre40001(t *testing.T, c *testcluster.Cluster, db *batcher) {
	t.Helper()
	execSQL(t, db.Conn, `CREATE TABLE contested AS SELECT 0 n; ALTER TABLE contested ADD id int PRIMARY KEY DEFAULT 1;
		CREATE PROCEDURE contest() LANGUAGE plpgsql AS 'BEGIN COMMIT; UPDATE contested SET n = n + 1; COMMIT; END';
		CREATE TABLE runs (); SELECT mtm.make_table_local('runs');
		CREATE PROCEDURE count_run() LANGUAGE plpgsql AS 'BEGIN PERFORM FROM contested FOR UPDATE; INSERT INTO runs DEFAULT VALUES; COMMIT; END'`)
	var lost, won, runs atomic.Int64
	var clients sync.WaitGroup
	end := time.Now().Add(testsize.Of(patience, 10*patience))
	goesOn := func() bool {
		return lost.Load() < testsize.Of[int64](15, 1000) && time.Now().Before(end) && !t.Failed()
	}
	local := newBatcher(t, c.Node(1).URL()).PgConn() // its transactions commit on one node, and must not run again
	clients.Go(func() {
		for goesOn() {
			if err := local.Exec(t.Context(), "CALL count_run()").Close(); err == nil {
				runs.Add(1)
			} else {
				assert.Equal(t, "40001", sqlState(err), err)
			}
		}
	})
	for i, sql := range []string{"CALL contest()", "CALL contest()", "UPDATE contested SET n = n + 1", "UPDATE contested SET n = n + 1"} {
		conn := withoutTurns(t, newBatcher(t, c.Node(max(i, 1)).URL()).Conn).PgConn()
		clients.Go(func() {
			for goesOn() {
				if err := conn.Exec(t.Context(), sql).Close(); err == nil {
					won.Add(1)
				} else if !assert.Equal(t, "40001", sqlState(err), err) {
					return
				} else if i < 2 {
					lost.Add(1)
				}
			}
		})
	}
	clients.Wait()
	require.Positive(t, lost.Load())
	require.Equal(t, runs.Load(), one[int64](t, db.Conn, "SELECT count(*) FROM runs"))
	requireOnAll(t, c, fmt.Sprint(won.Load()), "SELECT n::text FROM contested")
}
