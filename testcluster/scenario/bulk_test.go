package scenario

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"mtm/internal/testutil/testsize"
	"mtm/testcluster"
)

// TestCoreAllDaemonsKilledDuringInserts proves S1, S2, S4 and S8 at length: 2,000 rows (LONG=1: 100,000)
// are inserted one by one on all three nodes at once, all three mtmd are killed and restarted in the middle, and each
// acknowledged row is on all nodes, once.
func TestCoreAllDaemonsKilledDuringInserts(t *testing.T) {
	t.Parallel()
	want := testsize.Of[int64](2000, 100_000)
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	l := newLoad(t, c, 24)
	l.simple = true
	began := time.Now()
	l.start(t)
	total := func() (n int64) {
		for i := range l.acked {
			n += l.acked[i].Load()
		}
		return n
	}
	reach := func(n int64) {
		t.Helper()
		require.NoError(t, awaitFor(c, 8*time.Minute, fmt.Sprintf("%d rows", n), func() error {
			if got := total(); got < n {
				return fmt.Errorf("%d by now; errors: %v", got, l.errors())
			}
			return nil
		}))
	}
	reach(want / 2)
	var g errgroup.Group
	for _, n := range c.Nodes() {
		g.Go(func() error { return kill9(n.Info().MtmdPid) })
	}
	require.NoError(t, g.Wait())
	for _, n := range c.Nodes() {
		n.WaitMtmdGone()
	}
	for _, n := range c.Nodes() {
		n.StartMtmd()
	}
	c.WaitOnline()
	reach(want)
	l.finish()
	t.Logf("%d rows in %v", total(), time.Since(began).Round(time.Second))
	l.tell(t)
	l.check(t, c)
	requireNonePrepared(t, c)
	for code := range l.errors() {
		require.NotRegexp(t, "^(23|XX)", code, "no row breaks a constraint, and no restart is an internal error")
	}
}

func kill9(pid int) error {
	if pid == 0 {
		return errors.New("no process")
	}
	p, err := os.FindProcess(pid)
	if err != nil {
		return err
	}
	return p.Kill()
}

// memoryLimit is what mtmd may take at any time, whatever its clients do. In KiB.
const memoryLimit = 256 << 10

// peakMemory is the most that a process ever had resident, in KiB.
func peakMemory(t testing.TB, pid int) int {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	require.NoError(t, err)
	m := regexp.MustCompile(`VmHWM:\s+(\d+) kB`).FindSubmatch(text)
	require.NotNil(t, m)
	kib, err := strconv.Atoi(string(m[1]))
	require.NoError(t, err)
	return kib
}

func peaks(t testing.TB, c *testcluster.Cluster) []int {
	var all []int
	for _, n := range c.Nodes() {
		all = append(all, peakMemory(t, n.Info().MtmdPid))
	}
	return all
}

// TestMillionRowCopyInBoundedMemory proves that one COPY of a million rows through the gateway commits everywhere, and that no
// mtmd grows with it.
func TestMillionRowCopyInBoundedMemory(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	const rows = 1_000_000
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	db := c.Node(1).Connect()
	execSQL(t, db, "CREATE TABLE big (id int PRIMARY KEY, t text)")
	began := time.Now()
	i, filler := 0, strings.Repeat("mtm ", 16)
	n, err := db.CopyFrom(t.Context(), pgx.Identifier{"big"}, []string{"id", "t"}, pgx.CopyFromFunc(func() ([]any, error) {
		if i++; i > rows {
			return nil, nil
		}
		return []any{i, filler + strconv.Itoa(i)}, nil
	}))
	require.NoError(t, err, logs(c))
	took := time.Since(began)
	require.EqualValues(t, rows, n)
	for _, n := range c.Nodes() {
		require.EqualValues(t, rows, one[int](t, n.Connect(), "SELECT count(*) FROM big"), "S7 on node %d", n.ID)
	}
	all := peaks(t, c)
	t.Logf("%d rows committed on all nodes in %v; peak memory of each mtmd: %v KiB", rows, took.Round(100*time.Millisecond), all)
	for i, kib := range all {
		require.Less(t, kib, memoryLimit, "node %d", i+1)
	}
	c.RequireEqual()
}

// TestConflictsOnAllNodesAtOnce proves that updates of the same few rows from all nodes make progress on each, lose to one
// another by 40001 only, and without turns wait for nobody.
func TestConflictsOnAllNodesAtOnce(t *testing.T) {
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	t.Run("transfers between few accounts", func(t *testing.T) { transfers(t, c.For(t)) })
	t.Run("crossed updates of two rows", func(t *testing.T) { crossed(t, c.For(t)) })
	t.Run("one row that everybody updates", func(t *testing.T) { hotRow(t, c.For(t), "on") })
	t.Run("both nodes update a row, then commit", func(t *testing.T) { rowAgainstRow(t, c.For(t)) })
}

// TestNobodyStarvesWhenClocksDiffer: by the wall clocks, all that node 3 does is younger than what the others do in the next hour.
func TestNobodyStarvesWhenClocksDiffer(t *testing.T) {
	testcluster.Long(t)
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, FaultDisks: true})
	require.NoError(t, c.Dev().SetDisk(2, "clock -3600"))
	jumped := make(chan error, 1)
	time.AfterFunc(1500*time.Millisecond, func() { jumped <- c.Dev().SetDisk(3, "clock 3600") }) // when the others have the row
	hotRow(t, c, "off")                                                                          // turns would leave nothing for the ages to decide
	require.NoError(t, <-jumped)
}

// conflictTime is how long a test of conflicts runs: longer than longestPause, or MTM_CONFLICTS (the reference's tests take 90s), for a machine
// that does nothing else.
func conflictTime(t *testing.T) time.Duration {
	length, err := time.ParseDuration(cmp.Or(os.Getenv("MTM_CONFLICTS"), "8s"))
	require.NoError(t, err, "MTM_CONFLICTS")
	return length
}

// longestWait bounds any transaction of a conflict test, its retries aside. See boundFor.
const longestWait = 5 * time.Second

// longestPause bounds the time without a commit on each node, on which conflictClients want the same rows.
const (
	longestPause    = 6 * time.Second
	conflictClients = 10
)

func transfers(t *testing.T, c *testcluster.Cluster) {
	l := newLoad(t, c, conflictClients)
	began := time.Now()
	end := began.Add(conflictTime(t))
	l.start(t)
	// Progress on each node, again and again, is what makes it end.
	for time.Now().Before(end) {
		l.awaitProgress(t, c, 20)
	}
	l.finish()
	l.tell(t)
	l.check(t, c)
	for code := range l.errors() {
		require.Equal(t, "40001", code, "all answers: %v", l.errors())
	}
	require.NotZero(t, l.slowestAtOnce)
	require.Less(t, l.slowestAtOnce, boundFor(longestWait, l.commits("")))
	const queues = 3 // a transfer with turns waits for each of its rows, where the others fail
	require.Less(t, l.slowest, queues*boundFor(longestWait, l.commits("")))
	for _, n := range c.Nodes() {
		require.Less(t, l.longestSilence(began, fmt.Sprintf("%d-", n.ID)), boundFor(longestPause, l.commits("")), "node %d", n.ID)
	}
}

// crossed lets each node's one client update the same two rows in an order of its own.
func crossed(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, c.Node(1).Connect(), "CREATE TABLE crossed (id int PRIMARY KEY, n int NOT NULL); INSERT INTO crossed VALUES (1, 0), (2, 0)")
	var mu sync.Mutex
	done := map[int]int{}
	var tries []span
	var g errgroup.Group
	end := time.Now().Add(conflictTime(t))
	for _, n := range c.Nodes() {
		db := withoutTurns(t, n.Connect())
		g.Go(func() error {
			for time.Now().Before(end) {
				began := time.Now()
				err := crossedOnce(t, db, n.ID%2 == 0)
				if err != nil && sqlState(err) != "40001" {
					return fmt.Errorf("node %d: %w", n.ID, err)
				}
				mu.Lock()
				if tries = append(tries, span{began, time.Now()}); err == nil {
					done[n.ID]++
				}
				mu.Unlock()
			}
			return nil
		})
	}
	require.NoError(t, g.Wait(), "%s", logs(c))
	t.Logf("commits by node: %v", done)
	require.Less(t, slowestOf(tries), boundFor(longestWait, tries), "%s", logs(c))
	sum := 0
	for _, n := range c.Nodes() {
		require.Positive(t, done[n.ID], "node %d starved: %v", n.ID, done)
		sum += done[n.ID]
	}
	c.RequireEqual()
	require.Equal(t, []int{sum, sum}, one[[]int](t, c.Node(2).Connect(), "SELECT array_agg(n ORDER BY id) FROM crossed"))
}

func crossedOnce(t testing.TB, db *pgx.Conn, reverse bool) error {
	first, second := 1, 2
	if reverse {
		first, second = 2, 1
	}
	return pgx.BeginFunc(t.Context(), db, func(tx pgx.Tx) error {
		if _, err := tx.Exec(t.Context(), "UPDATE crossed SET n = n + 1 WHERE id = $1", first); err != nil {
			return err
		}
		_, err := tx.Exec(t.Context(), "UPDATE crossed SET n = n + 1 WHERE id = $1", second)
		return err
	})
}

// hotRow lets the clients of each node update a row of their own and then the same row, again until it is committed.
// turns is their mtm.turns. With turns, most tries end well.
func hotRow(t *testing.T, c *testcluster.Cluster, turns string) {
	execSQL(t, c.Node(1).Connect(), `CREATE TABLE hot (id int PRIMARY KEY, n int NOT NULL); CREATE TABLE own (id int PRIMARY KEY, n int NOT NULL);
		INSERT INTO hot VALUES (1, 0); INSERT INTO own SELECT i, 0 FROM generate_series(1, 100) i`)
	var mu sync.Mutex
	done, lost, slowest, who := make([]int, len(c.Nodes())+1), 0, time.Duration(0), ""
	last, pause := make([]time.Time, len(done)), time.Duration(0) // the last commit of each node, and the longest time without one
	var commits []span
	// A wait counts if it is starvation, or the cluster stands still. In five rounds of all clients it is only a slow machine.
	counted := func(since time.Time) time.Duration {
		first, _ := slices.BinarySearchFunc(commits, since, func(s span, at time.Time) int { return s.ended.Compare(at) })
		if len(commits)-first > 5*conflictClients*len(c.Nodes()) {
			return time.Since(since)
		} else if first < len(commits) {
			since = commits[len(commits)-1].ended
		}
		return time.Since(since)
	}
	var g errgroup.Group
	var end time.Time
	start := make(chan struct{}) // all are connected
	for _, n := range c.Nodes() {
		for i := range conflictClients {
			db, own := n.Connect(), n.ID*conflictClients+i
			execSQL(t, db, "SET mtm.turns = "+turns)
			g.Go(func() error {
				<-start
				for time.Now().Before(end) {
					began, tries := time.Now(), 1
					err := updateHot(t, db, own)
					for ; sqlState(err) == "40001"; tries++ {
						err = updateHot(t, db, own)
					}
					if err != nil {
						return fmt.Errorf("node %d: %w", n.ID, err)
					}
					mu.Lock()
					done[n.ID]++
					pause, last[n.ID] = max(pause, counted(last[n.ID])), time.Now()
					lost += tries - 1
					if took := counted(began); took > slowest {
						slowest, who = took, fmt.Sprintf("on node %d, from %s on, %d tries", n.ID, began.Format("15:04:05.000"), tries)
					}
					commits = append(commits, span{began, time.Now()})
					mu.Unlock()
				}
				return nil
			})
		}
	}
	for i := range last {
		last[i] = time.Now()
	}
	end = time.Now().Add(conflictTime(t))
	close(start)
	require.NoError(t, g.Wait(), "%s", logs(c))
	sum := 0
	for _, n := range c.Nodes() {
		require.Positive(t, done[n.ID], "node %d starved: %v", n.ID, done)
		sum += done[n.ID]
	}
	t.Logf("commits by node: %v; %d lost and tried again; the longest wait that counts took %v, %s; that of a node %v", done[1:], lost, slowest.Round(time.Millisecond), who, pause)
	require.Less(t, pause, boundFor(longestPause, commits))
	require.Less(t, slowest, boundFor(longestWait, commits), "retries included\n%s", logs(c))
	if turns != "off" {
		require.Less(t, lost, 8*sum, "tries that lost, for %d commits", sum)
	}
	c.RequireEqual()
	require.Equal(t, []int{sum, sum}, one[[]int](t, c.Node(2).Connect(), "SELECT ARRAY[(SELECT n FROM hot), (SELECT sum(n) FROM own)::int]"))
}

func updateHot(t testing.TB, db *pgx.Conn, own int) error {
	return pgx.BeginFunc(t.Context(), db, func(tx pgx.Tx) error {
		if _, err := tx.Exec(t.Context(), "UPDATE own SET n = n + 1 WHERE id = $1", own); err != nil {
			return err
		}
		_, err := tx.Exec(t.Context(), "UPDATE hot SET n = n + 1 WHERE id = 1")
		return err
	})
}
