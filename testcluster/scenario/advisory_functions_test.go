package scenario

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"mtm/testcluster"
)

const wrappedLocks = `CREATE ROLE wrapper LOGIN; CREATE SCHEMA wrapper AUTHORIZATION wrapper; SET ROLE wrapper;
	CREATE FUNCTION try_keep(k int) RETURNS boolean LANGUAGE sql AS 'SELECT pg_try_advisory_lock(k)';
	CREATE FUNCTION try_share(k int) RETURNS boolean LANGUAGE sql AS 'SELECT pg_try_advisory_lock_shared(-k, -k)';
	CREATE FUNCTION try_pair(k int) RETURNS boolean LANGUAGE sql AS 'SELECT pg_try_advisory_xact_lock(-k, -k)';
	CREATE FUNCTION try_job(k int) RETURNS boolean LANGUAGE plpgsql AS 'BEGIN RETURN pg_try_advisory_xact_lock(k); END';
	CREATE FUNCTION keep(k int) RETURNS void LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_lock(k); END';
	CREATE FUNCTION take(k int) RETURNS void LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock(k); END';
	CREATE FUNCTION give(k int) RETURNS boolean LANGUAGE sql AS 'SELECT pg_advisory_unlock(k)';
	CREATE FUNCTION computed(name text, k int, OUT got boolean) LANGUAGE plpgsql AS $$ BEGIN EXECUTE format('SELECT %s(%s)', name, k) INTO got; END $$;
	CREATE VIEW leading_node AS SELECT pg_try_advisory_xact_lock(201) AS leads;
	CREATE TABLE queue (id int PRIMARY KEY);
	INSERT INTO queue SELECT generate_series(301, 310);
	CREATE TABLE numbered (n int);
	CREATE FUNCTION number() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM take(401); PERFORM take(402); NEW.n := (SELECT count(*) FROM numbered); RETURN NEW; END $$;
	CREATE TRIGGER number BEFORE INSERT ON numbered FOR EACH ROW EXECUTE FUNCTION number()`

// advisoryInFunctions proves that a lock that a function, view, trigger or DO takes has one holder in the cluster, in both protocols.
func advisoryInFunctions(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, c.Node(1).Connect(), wrappedLocks)
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeSimpleProtocol, pgx.QueryExecModeCacheStatement} {
		for _, test := range []struct {
			name string
			run  func(*testing.T, wrappers)
		}{
			{"tries", wrappedTries}, {"counts", wrappedCounts}, {"waits", wrappedWaits}, {"queue", wrappedQueue}, {"fails", wrappedFails}, {"turns", wrappedTurns},
			{"sharers", wrappedSharers},
		} {
			t.Run(fmt.Sprint(test.name, " ", mode), func(t *testing.T) {
				w := wrappers{c.For(t), mode}
				awaitRows(t, w.Cluster, w.connect(t, 1), "SELECT object FROM mtm.locks WHERE locktype = 'advisory' AND object ~ '^-?[2-7]0[0-9]'")
				test.run(t, w)
			})
		}
	}
}

type wrappers struct {
	*testcluster.Cluster
	mode pgx.QueryExecMode
}

func (w wrappers) connect(t *testing.T, node int) *pgx.Conn {
	conf := w.Nodes()[node-1].Connect().Config()
	conf.User, conf.DefaultQueryExecMode = "wrapper", w.mode
	db, err := pgx.ConnectConfig(t.Context(), conf)
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close(context.Background()) })
	return db
}

const ownLocks = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()"

func wrappedTries(t *testing.T, w wrappers) {
	a, b := w.connect(t, 1), w.connect(t, 2)
	for range 2 {
		require.True(t, one[bool](t, a, "SELECT try_keep($1)", 201))
		for _, sql := range []string{
			"SELECT try_keep(201)", "SELECT try_job(201)", "SELECT pg_try_advisory_lock(201)", "SELECT leads FROM leading_node",
			"SELECT CASE WHEN try_keep(201) THEN give(201) ELSE false END", "SELECT bool_or(try_job(201)) FROM (SELECT FROM queue FOR UPDATE) q",
		} {
			require.False(t, one[bool](t, b, sql), sql)
			execAll(t, b, "BEGIN", "INSERT INTO queue VALUES (1)")
			require.False(t, one[bool](t, b, sql), sql)
			require.Equal(t, 1, one[int](t, b, "WITH d AS (DELETE FROM queue WHERE id = 1 RETURNING 1) SELECT count(*) FROM d"))
			execAll(t, b, "COMMIT")
		}
		execAll(t, b, "DO $$ BEGIN ASSERT NOT pg_try_advisory_lock(201); END $$", "DO $$ BEGIN ASSERT NOT pg_try_advisory_xact_lock(201); END $$")
		require.Zero(t, one[int](t, b, ownLocks))
		require.True(t, one[bool](t, a, "SELECT give($1)", 201))
		a, b = b, a
	}
	require.True(t, one[bool](t, a, "SELECT try_share(202)"))
	require.False(t, one[bool](t, b, "SELECT try_pair(202)"))
	require.True(t, one[bool](t, b, "SELECT try_pair(202) OR try_share(202)"))
	require.False(t, one[bool](t, a, "SELECT try_pair(202)"))
}

// wrappedCounts: an undone run leaves each session-level lock held as often as before.
func wrappedCounts(t *testing.T, w wrappers) {
	a, b := w.connect(t, 1), w.connect(t, 2)
	execAll(t, a, "SELECT keep(501)")
	execAll(t, b, "SELECT keep(502), keep(503), keep(503)")
	require.Equal(t, []bool{true, true, true, false}, one[[]bool](t, b, "SELECT ARRAY[try_keep(502), give(503), try_keep(504), try_keep(501)]"))
	for key, n := range map[int]int{501: 0, 502: 2, 503: 1, 504: 1} {
		for range n {
			require.False(t, one[bool](t, a, "SELECT try_job($1)", key), key)
			require.True(t, one[bool](t, b, "SELECT give($1)", key), key)
		}
		require.False(t, one[bool](t, b, "SELECT give($1)", key), key)
		require.True(t, one[bool](t, a, "SELECT try_job($1)", key), key)
	}
}

func wrappedWaits(t *testing.T, w wrappers) {
	a, b, viewer := w.connect(t, 1), w.connect(t, 2), w.connect(t, 3)
	for _, sql := range []string{
		"SELECT keep(601); SELECT give(601)", "SELECT take(601)", "BEGIN; SELECT 1; SELECT take(601); COMMIT", "SELECT keep(601), give(601)",
		"DO $$ BEGIN PERFORM pg_advisory_xact_lock_shared(601); END $$",
	} {
		execAll(t, a, "SELECT keep(601)")
		done := inBackground(t, b, sql)
		awaitRows(t, w.Cluster, viewer, "SELECT node::text FROM mtm.locks WHERE object = '601' AND scope = 'cluster' AND NOT granted", "2")
		execAll(t, a, "UPDATE queue SET id = id WHERE id = 310")
		require.Empty(t, done, sql)
		execAll(t, a, "SELECT give(601)")
		require.NoError(t, <-done, sql)
	}
	execAll(t, a, "SELECT keep(601)")
	for setting, want := range map[string]string{"lock_timeout": "55P03", "statement_timeout": "57014"} {
		_, err := b.Exec(t.Context(), "SET LOCAL "+setting+" = '300ms'; SELECT keep(601)")
		require.Equal(t, want, sqlState(err))
		require.Zero(t, one[int](t, b, ownLocks))
	}
}

// wrappedSharers: on each of two nodes, a function waits behind a sharer of its lock, and so is in the way of the other sharer's applier.
func wrappedSharers(t *testing.T, w wrappers) {
	sharers := []*pgx.Conn{w.connect(t, 1), w.connect(t, 2)}
	execAll(t, sharers[0], "CREATE TABLE shares (n int)",
		"CREATE FUNCTION count_shares() RETURNS void LANGUAGE plpgsql AS 'BEGIN PERFORM take(603); ASSERT (SELECT count(*) FROM shares) = 2; END'")
	for _, db := range sharers {
		execAll(t, db, "BEGIN", "SELECT pg_advisory_xact_lock_shared(603)", "INSERT INTO shares VALUES (1)")
	}
	var all []<-chan error
	for i, db := range sharers {
		all = append(all, inBackground(t, w.connect(t, i+1), "SELECT count_shares()"))
		awaitRows(t, w.Cluster, db, "SELECT objid::text FROM pg_locks WHERE locktype = 'advisory' AND objid = 603 AND NOT granted", "603")
	}
	for _, db := range sharers {
		all = append(all, inBackground(t, db, "COMMIT"))
	}
	for _, done := range all {
		require.NoError(t, <-done)
	}
	execAll(t, sharers[0], "DROP TABLE shares", "DROP FUNCTION count_shares")
}

func wrappedQueue(t *testing.T, w wrappers) {
	for i := range 9 {
		db := w.connect(t, 1+i%3)
		execAll(t, db, "BEGIN")
		require.Equal(t, 301+i, one[int](t, db, "SELECT id FROM (SELECT id FROM queue ORDER BY id OFFSET 0) q WHERE try_job(id) LIMIT 1"))
		require.Equal(t, 1, one[int](t, db, ownLocks))
	}
}

// wrappedFails: a statement that cannot be repeated, or that fails by itself, keeps no lock that another node has.
func wrappedFails(t *testing.T, w wrappers) {
	a, b := w.connect(t, 1), w.connect(t, 2)
	require.True(t, one[bool](t, a, "SELECT computed('pg_try_advisory_lock', 701)"))
	for sql, want := range map[string]string{
		"SELECT computed('pg_try_advisory_lock', 701)":                             "40001",
		"SELECT computed('pg_try_advisory_lock', 701), pg_sleep(600)":              "40001",
		"BEGIN; DECLARE c CURSOR FOR SELECT try_keep(701); FETCH c":                "40001",
		"BEGIN; SELECT 1 / (NOT computed('pg_try_advisory_lock', 701))::int":       "22012",
		"SELECT try_keep(701), pg_sleep(0.05), 1 / (random() * 0)::int FROM queue": "22012",
	} {
		require.Equal(t, want, sqlState(<-inBackground(t, b, sql)), sql)
		if strings.HasPrefix(sql, "BEGIN") {
			execAll(t, b, "ROLLBACK")
		}
		require.Zero(t, one[int](t, b, ownLocks), sql)
	}
	require.Equal(t, "22012", sqlState(<-inBackground(t, b, "SELECT 1 / (NOT try_keep(702))::int")))
	require.False(t, one[bool](t, a, "SELECT try_job(702)"), "an error releases no session-level lock")
	require.True(t, one[bool](t, a, "SELECT computed('pg_advisory_unlock', 701)"))
	require.True(t, one[bool](t, b, "SELECT try_job(701)"))
}

// wrappedTurns: a trigger numbers each row by those that it sees, so only its locks keep the numbers distinct. No statement fails.
func wrappedTurns(t *testing.T, w wrappers) {
	const turns, insert = 10, "INSERT INTO numbered VALUES ($1)"
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	execAll(t, w.connect(t, 1), "DELETE FROM numbered")
	g, ctx := errgroup.WithContext(ctx)
	for i := range 6 {
		db := w.connect(t, 1+i%3)
		g.Go(func() (err error) {
			for n := 0; n < turns && err == nil; n++ {
				err = pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
					if i >= 4 { // a redirected call queues behind the others' runs
						if _, err := tx.Exec(ctx, "SELECT pg_advisory_xact_lock(401)"); err != nil {
							return err
						}
					}
					_, err := tx.Exec(ctx, insert, 0)
					return err
				})
			}
			return err
		})
	}
	require.NoError(t, g.Wait())
	require.Equal(t, 6*turns, one[int](t, w.connect(t, 1), "SELECT count(DISTINCT n) FROM numbered"))
}
