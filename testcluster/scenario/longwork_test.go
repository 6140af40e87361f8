package scenario

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"mtm/testcluster"
)

func TestLongWorkWins(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	execSQL(t, c.Node(1).Connect(), "CREATE TABLE jobs (id int PRIMARY KEY, ref text, n int); INSERT INTO jobs SELECT g, md5(g::text), 0 FROM generate_series(1, 5000) g")
	t.Run("a remote writer waits for it", func(t *testing.T) { writerWaitsForLongWork(t, c.For(t)) })
	t.Run("it is applied while it runs", func(t *testing.T) { largeTxnIsAppliedWhileItRuns(t, c) })
	t.Run("its early start yields to a writer", func(t *testing.T) { earlyStartYieldsToAWriter(t, c) })
	t.Run("its early start ends with a savepoint", func(t *testing.T) { earlyStartEndsWithASavepoint(t, c) })
	t.Run("on a direct connection", func(t *testing.T) { longWorkOnADirectConnection(t, c.For(t)) })
	t.Run("an older remote transaction wins", func(t *testing.T) { olderWorkWins(t, c.For(t)) })
	t.Run("migrations under load", func(t *testing.T) { migrationsBesideWriters(t, c.For(t)) })
}

// becomeLong lets the open transaction of db run until it is long work, however slow commits are.
const becomeLong = "SELECT pg_sleep(1)"

// awaitWaiter returns when somebody waits for a session of node n.
func awaitWaiter(t *testing.T, c *testcluster.Cluster, n *testcluster.Node) {
	pg := n.ConnectPg()
	await(t, c, "a statement that waits for its winner", func() error {
		if !one[bool](t, pg, "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE application_name = 'mtm_winners')") {
			return errors.New("there is none")
		}
		return nil
	})
}

func execLater(t *testing.T, db *pgx.Conn, sql string) <-chan error {
	done := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		_, err := db.Exec(ctx, sql)
		done <- err
	}()
	return done
}

func writerWaitsForLongWork(t *testing.T, c *testcluster.Cluster) {
	long, writer := c.Node(1).Connect(), withoutTurns(t, c.Node(2).Connect())
	const add = "UPDATE jobs SET n = n + 1 WHERE id = 1"
	execAll(t, long, "BEGIN", "UPDATE jobs SET n = 10 WHERE id = 1", becomeLong)
	err := execIn(t.Context(), writer, true, add)
	require.Equal(t, "40001", sqlState(err))
	require.Contains(t, detailOf(err), fmt.Sprintf("process %d on node 1", long.PgConn().PID()))
	done := execLater(t, writer, add)
	awaitWaiter(t, c, c.Node(1))
	execSQL(t, c.Node(3).Connect(), "UPDATE jobs SET n = 1 WHERE id = 2") // other rows are free
	require.Empty(t, done)
	require.Empty(t, stateOf(t, long, "COMMIT"))
	require.NoError(t, <-done)
	require.Equal(t, 11, one[int](t, c.Node(3).Connect(), "SELECT n FROM jobs WHERE id = 1"))
}

func longWorkOnADirectConnection(t *testing.T, c *testcluster.Cluster) {
	direct, writer := c.Node(1).ConnectPg(), c.Node(2).Connect()
	execAll(t, direct, "BEGIN READ WRITE", "LOCK TABLE jobs IN SHARE MODE")
	done := execLater(t, writer, "UPDATE jobs SET n = 1 WHERE id = 3")
	awaitWaiter(t, c, c.Node(1))
	require.Empty(t, stateOf(t, direct, "COMMIT"))
	require.NoError(t, <-done)
}

func olderWorkWins(t *testing.T, c *testcluster.Cluster) {
	older, younger := c.Node(2).Connect(), withoutTurns(t, c.Node(1).Connect())
	execAll(t, older, "BEGIN", "UPDATE jobs SET n = 1 WHERE id = 4")
	execAll(t, younger, "BEGIN", "UPDATE jobs SET n = 2 WHERE id = 4", becomeLong)
	require.Empty(t, stateOf(t, older, "COMMIT"))
	require.Equal(t, "40001", stateOf(t, younger, "COMMIT"))
}

func migrationsBesideWriters(t *testing.T, c *testcluster.Cluster) {
	ctx, stop := context.WithCancel(t.Context())
	var writers errgroup.Group
	wrote := make([]int, len(c.Nodes()))
	db := c.Node(1).Connect()
	before := one[int](t, db, "SELECT sum(n)::int FROM jobs")
	for i, n := range c.Nodes() {
		writer := n.Connect()
		writers.Go(func() error {
			for tick := time.Tick(30 * time.Millisecond); ctx.Err() == nil; <-tick {
				id := rand.IntN(1600)*3 + i + 1 // the writers do not conflict with each other
				if _, err := writer.Exec(t.Context(), fmt.Sprintf("UPDATE jobs SET n = n + 1 WHERE id = %d", id), pgx.QueryExecModeSimpleProtocol); err != nil {
					return fmt.Errorf("writer on node %d: %w: %s", n.ID, err, detailOf(err))
				}
				wrote[i]++
			}
			return nil
		})
	}
	defer func() { stop(); _ = writers.Wait() }()
	for _, sql := range []string{
		"CREATE INDEX ON jobs (ref)",
		"BEGIN", "ALTER TABLE jobs ADD shop int", "SELECT pg_sleep(0.2)", "COMMIT",
		"ALTER TABLE jobs ALTER n TYPE bigint",
		"UPDATE jobs SET ref = upper(ref)",
		"BEGIN", "LOCK TABLE jobs IN SHARE ROW EXCLUSIVE MODE", "SELECT pg_sleep(0.2)", "UPDATE jobs SET shop = 1 WHERE id = 1", "COMMIT",
		"VACUUM FULL jobs",
	} {
		err := <-execLater(t, db, sql)
		require.NoError(t, err, "%s: %s", sql, detailOf(err))
	}
	stop()
	require.NoError(t, writers.Wait())
	for _, n := range c.Nodes() {
		require.Equal(t, before+wrote[0]+wrote[1]+wrote[2], one[int](t, n.Connect(), "SELECT sum(n)::int FROM jobs"), "node %d", n.ID)
	}
}
