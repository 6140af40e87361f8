package scenario

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

func pgbenchCommand(t *testing.T, n *testcluster.Node, args ...string) *exec.Cmd {
	return exec.CommandContext(t.Context(), testcluster.Program(n.Info().PgBin, "pgbench"), append(args, n.URL())...)
}

// initPgbench makes pgbench's tables, and returns when each node has committed behind them: until then its walsender reads them (docs/performance.md).
func initPgbench(t *testing.T, c *testcluster.Cluster, scale int) {
	t.Helper()
	out, err := pgbenchCommand(t, c.Node(1), "-i", "-q", "-s", strconv.Itoa(scale)).CombinedOutput()
	require.NoError(t, err, string(out))
	for _, n := range c.Nodes() {
		execSQL(t, n.Connect(), "UPDATE pgbench_branches SET bbalance = 0")
	}
}

// startPgbench runs a built-in script of pgbench on n until stop is called, which gives the transactions, each from its first try to its commit.
// Any error but 40001 fails the test.
func startPgbench(t *testing.T, n *testcluster.Node, script string, clients int, options ...string) (stop func() []span) {
	t.Helper()
	prefix := filepath.Join(t.TempDir(), "log")
	cmd := pgbenchCommand(t, n, append(options,
		"-n", "-b", script, "-M", "prepared", "-c", strconv.Itoa(clients), "-T", "3600", "--max-tries", "1000", "-l", "--log-prefix", prefix)...)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { cmd.Wait() }) //nolint:errcheck // stop has, or the test has failed
	return func() (txns []span) {
		t.Helper()
		require.NoError(t, cmd.Process.Signal(syscall.SIGALRM)) // as when its time is over
		require.NoError(t, cmd.Wait(), "node %d: %s", n.ID, &out)
		log, err := os.ReadFile(fmt.Sprintf("%s.%d", prefix, cmd.Process.Pid))
		require.NoError(t, err)
		failed := 0
		for line := range strings.Lines(string(log)) {
			if strings.Contains(line, "failed") {
				failed++
				continue
			}
			var other, took, sec, usec int64
			_, err := fmt.Sscan(line, &other, &other, &took, &other, &sec, &usec)
			require.NoError(t, err, line)
			txns = append(txns, span{time.Unix(sec, (usec-took)*1000), time.Unix(sec, usec*1000)})
		}
		require.LessOrEqual(t, failed, clients, "only the last of each client is not repeated")
		return txns
	}
}

// awaitPgbench waits for some more of pgbench's commits.
func awaitPgbench(t *testing.T, c *testcluster.Cluster, db *pgx.Conn) {
	t.Helper()
	const count = "SELECT count(*) FROM pgbench_history"
	from := one[int](t, db, count)
	await(t, c, "commits of pgbench", func() error {
		if n := one[int](t, db, count) - from; n < 100 {
			return fmt.Errorf("%d so far", n)
		}
		return nil
	})
}

// longestGap is the longest time between from and the last of txns in which none was committed.
func longestGap(txns []span, from time.Time) (longest time.Duration) {
	for _, s := range slices.SortedFunc(slices.Values(txns), func(a, b span) int { return a.ended.Compare(b.ended) }) {
		if s.ended.After(from) {
			longest, from = max(longest, s.ended.Sub(from)), s.ended
		}
	}
	return longest
}

// TestTPCBOverThreeNodes: 16 clients; each node has its part of the commits, and nobody waits for long, retries included. With MTM_CONFLICTS the
// rates are held to their goals, too.
func TestTPCBOverThreeNodes(t *testing.T) {
	testcluster.Long(t)
	length, measured := conflictTime(t), os.Getenv("MTM_CONFLICTS") != ""
	for _, goal := range []struct{ scale, tps int }{{10, 200}, {1, 60}} {
		if !measured {
			goal.scale = min(goal.scale, testsize.Of(3, 10)) // most of its time is the load
		}
		t.Run(fmt.Sprintf("scale %d", goal.scale), func(t *testing.T) {
			c := testcluster.Start(t, testcluster.Options{NoProxy: true, Socket: true, OwnCPUs: measured})
			initPgbench(t, c, goal.scale)
			began := time.Now()
			var stops []func() []span
			for i, clients := range []int{6, 5, 5} {
				stops = append(stops, startPgbench(t, c.Node(i+1), "tpcb-like", clients))
			}
			<-time.After(length) // what is measured
			var byNode []int
			var txns []span
			for _, stop := range stops {
				own := stop()
				byNode, txns = append(byNode, len(own)), append(txns, own...)
			}
			all, slowest := len(txns), slowestOf(txns)
			tps := int(float64(all) / time.Since(began).Seconds())
			t.Logf("%d tps; commits by node: %v; the slowest took %v", tps, byNode, slowest.Round(time.Millisecond))
			c.RequireEqual()
			db := c.Node(1).Connect()
			require.Equal(t, all, one[int](t, db, "SELECT count(*) FROM pgbench_history"))
			require.Zero(t, one[int](t, db, "SELECT sum(delta) - (SELECT sum(bbalance) FROM pgbench_branches) FROM pgbench_history"), "a lost update")
			require.Greater(t, slices.Min(byNode), all/10)
			require.Less(t, slowest, boundFor(longestWait, txns))
			if measured {
				require.GreaterOrEqual(t, tps, goal.tps)
			}
		})
	}
}

// TestGrowAndShrinkUnderPgbench: 3, 4, 5 and 3 nodes, with TPC-B on the three that stay.
func TestGrowAndShrinkUnderPgbench(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	initPgbench(t, c, testsize.Of(1, 2))
	var stops []func() []span
	for _, n := range c.Nodes() {
		stops = append(stops, startPgbench(t, n, "tpcb-like", 2, "--rate", strconv.Itoa(testsize.Of(4, 12))))
	}
	db := c.Node(1).ConnectPg()
	awaitPgbench(t, c, db)
	began := time.Now()
	run := func(args ...string) {
		t.Helper()
		out, code := mtmctl(t, append(args, "--dev", c.Dev().Dir())...)
		require.Zero(t, code, out)
	}
	for range 2 {
		_, err := c.Dev().AddNode(t.Context(), devcluster.AddOptions{})
		require.NoError(t, err)
		whole(t, c)
		awaitPgbench(t, c, db)
	}
	for _, id := range []string{"4", "5"} {
		run("drop-node", id)
		awaitPgbench(t, c, db)
	}
	var txns []span
	for _, stop := range stops {
		txns = append(txns, stop()...)
	}
	requireNoPause(t, txns, began)
	require.Equal(t, len(txns), one[int](t, db, "SELECT count(*) FROM pgbench_history"))
	run("verify", "--skip", "4", "--skip", "5")
}
