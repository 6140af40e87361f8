package scenario

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// fault is a way to lose the last node, and to get it back.
type fault struct {
	name     string
	lose     func(*testcluster.Cluster, *testcluster.Node)
	back     func(*testcluster.Cluster, *testcluster.Node)
	limit    time.Duration // to the first commit of each other node, on a machine that does nothing else
	noErrors bool          // what conflicts with nothing does not fail on the others
}

func startNode(_ *testcluster.Cluster, n *testcluster.Node) { n.Start() }
func healAll(c *testcluster.Cluster, _ *testcluster.Node)   { c.Heal() }

var losses = []fault{
	{name: "kill mtmd", lose: func(_ *testcluster.Cluster, n *testcluster.Node) { n.KillMtmd() }, back: startNode, limit: 300 * time.Millisecond},
	{name: "kill PostgreSQL", lose: func(_ *testcluster.Cluster, n *testcluster.Node) { n.KillPostgres() }, back: startNode, limit: 300 * time.Millisecond},
	{name: "kill both", lose: func(_ *testcluster.Cluster, n *testcluster.Node) { n.Kill() }, back: startNode, limit: 300 * time.Millisecond},
	{name: "freeze", lose: func(_ *testcluster.Cluster, n *testcluster.Node) { n.Freeze() },
		back: func(_ *testcluster.Cluster, n *testcluster.Node) { n.Thaw() }, limit: time.Second},
	{name: "stop", lose: func(_ *testcluster.Cluster, n *testcluster.Node) { n.Stop() }, back: startNode, limit: 100 * time.Millisecond, noErrors: true},
}

// cuts need the fault proxy.
var cuts = []fault{
	{name: "cut", lose: func(c *testcluster.Cluster, _ *testcluster.Node) { c.Partition("1,2/3") }, back: healAll, limit: time.Second},
	{name: "cut one way", lose: func(c *testcluster.Cluster, _ *testcluster.Node) { c.PartitionOneWay("3/1,2") }, back: healAll, limit: time.Second},
	{name: "reject", lose: func(c *testcluster.Cluster, _ *testcluster.Node) { c.Reject("1,2/3") }, back: healAll, limit: time.Second},
	{name: "cut the other way", lose: func(c *testcluster.Cluster, _ *testcluster.Node) { c.PartitionOneWay("1,2/3") }, back: healAll, limit: time.Second},
}

// ofTwo are for two nodes with a referee; TestReferee has them, too.
var ofTwo = []fault{as("one of two killed", losses[2]), as("one of two frozen", losses[3])}

func as(name string, f fault) fault {
	f.name = name
	return f
}

// probe writes row after row on one node, and knows when each was begun and acknowledged.
type probe struct {
	node  int
	url   string
	mu    sync.Mutex
	acks  []ack
	errs  []error
	stop  atomic.Bool
	block atomic.Bool // each row in a block, which the gateway does not repeat
	ended chan struct{}
}

type ack struct{ began, ended time.Time }

func startProbe(t testing.TB, n *testcluster.Node) *probe {
	p := &probe{node: n.ID, url: n.URL(), ended: make(chan struct{})}
	go p.run()
	t.Cleanup(p.finish)
	return p
}

func (p *probe) finish() {
	p.stop.Store(true)
	<-p.ended
}

func (p *probe) run() {
	defer close(p.ended)
	s := session{url: p.url, app: "probe"}
	defer s.close()
	for !p.stop.Load() {
		if !s.open() {
			continue
		}
		ctx, cancel := context.WithTimeout(context.Background(), txLimit)
		began := time.Now()
		err := execIn(ctx, s.conn, p.block.Load(), "INSERT INTO probe (node) VALUES ($1)", p.node)
		cancel()
		p.mu.Lock()
		if err == nil {
			p.acks = append(p.acks, ack{began, time.Now()})
		} else {
			p.errs = append(p.errs, fmt.Errorf("%w: %s", err, detailOf(err)))
		}
		p.mu.Unlock()
		if err != nil && s.conn.IsClosed() {
			s.close()
		}
	}
}

// silence is the longest time between two acknowledgements, of those since from; ok: there was one of a row that was begun
// after until.
func (p *probe) silence(from, until time.Time) (longest time.Duration, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	last := from
	for _, a := range p.acks {
		if a.ended.Before(from) {
			continue
		}
		longest, last = max(longest, a.ended.Sub(last)), a.ended
		if a.began.After(until) {
			return longest, true
		}
	}
	return longest, false
}

func (p *probe) failures() []error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.errs)
}

func execAll(t testing.TB, db *pgx.Conn, sql ...string) {
	t.Helper()
	for _, one := range sql {
		execSQL(t, db, one)
	}
}

// whole waits until all nodes are online in one generation of all.
func whole(t testing.TB, c *testcluster.Cluster) {
	t.Helper()
	await(t, c, "one generation of all nodes", func() error {
		var gens []string
		for _, n := range c.Nodes() {
			st, err := c.Dev().Status(t.Context(), n.ID)
			if err != nil {
				return err
			}
			gens = append(gens, fmt.Sprint(st.Status, st.GenNum, st.GenMembersOnline))
			if st.Status != "online" || len(st.GenMembers) != len(c.Nodes()) || gens[0] != gens[len(gens)-1] {
				return fmt.Errorf("node %d: %s", n.ID, st.Raw)
			}
		}
		return nil
	})
}

// TestALostNodeStopsNobody: node 3 is lost in each way, under load on all nodes. The others write on after a moment; the
// lost one commits nothing meanwhile, comes back by itself, and holds what they hold. MTM_FAILOVERS sets how often each
// is done (1), also with two nodes and a referee; then it prints medians and worst cases, holds the worst to the limits, and measures the way back
// without load, too. Each node has its share of the processors then, unless MTM_EQUAL_CPU is 0.
//
// Without MTM_FAILOVERS, the test checks the README's failover time loosely: see failoverSlack. It runs alone for that.
func TestALostNodeStopsNobody(t *testing.T) {
	times, measured := 1, false
	if text := os.Getenv("MTM_FAILOVERS"); text != "" {
		var err error
		times, err = strconv.Atoi(text)
		require.NoError(t, err)
		measured = true
	}
	if !measured {
		loseEach(t, testcluster.Options{}, slices.Concat(losses, cuts), times, false)
		return
	}
	o := testcluster.Options{EqualCPU: os.Getenv("MTM_EQUAL_CPU") != "0", SpareWAL: 64, MtmdSettings: []string{"log_min_commit_duration=100ms"}}
	loseEach(t, o, cuts, times, true)
	o.NoProxy = true // as nodes are connected in use
	loseEach(t, o, losses, times, true)
	o.Nodes, o.Referee = 2, true
	loseEach(t, o, ofTwo, times, true)
}

// failoverSlack is what a shared machine may add to the median of a fault's silences, beyond the fault's limit. A first silence that is
// too long is followed by more, up to failoverSamples, so that one stall of the machine does not decide.
const (
	failoverSlack   = 500 * time.Millisecond
	failoverSamples = 5
)

func loseEach(t *testing.T, o testcluster.Options, faults []fault, times int, measured bool) {
	var l *load
	start := sync.OnceValue(func() *testcluster.Cluster { // not for none of them
		c := testcluster.Start(t, o)
		l = newLoad(t, c, 2)
		execSQL(t, c.Node(1).Connect(), "CREATE TABLE probe (id serial PRIMARY KEY, node int, at timestamptz DEFAULT now())")
		return c
	})
	for _, f := range faults {
		ok := t.Run(f.name, func(t *testing.T) {
			c := start().For(t)
			if measured {
				awaitCalmDisk(t)
			}
			var before, gaps, returns []time.Duration
			loose := f.limit + failoverSlack
			for len(gaps) < times || !measured && len(gaps) < failoverSamples && gaps[len(gaps)/2] >= loose {
				calm, gap, ret := loseOnce(t, c, l, f, measured)
				before, gaps, returns = append(before, calm), append(gaps, gap), append(returns, ret)
				for _, all := range [][]time.Duration{before, gaps, returns} {
					slices.Sort(all)
				}
			}
			times := len(gaps)
			t.Logf("longest silence of the others: median %v, worst %v; just before, without a fault: %v, %v; online again: %v, %v (%d times)",
				gaps[times/2].Round(time.Millisecond), gaps[times-1].Round(time.Millisecond),
				before[times/2].Round(time.Millisecond), before[times-1].Round(time.Millisecond),
				returns[times/2].Round(time.Millisecond), returns[times-1].Round(time.Millisecond), times)
			t.Logf("silences: %v", gaps)
			require.Less(t, gaps[times/2], loose, "the median")
			if !measured {
				return
			}
			require.Less(t, gaps[times-1], f.limit, "the worst")
			for i := range returns {
				returns[i] = returnOnce(t, c, f)
			}
			slices.Sort(returns)
			t.Logf("online again without load: median %v, worst %v", returns[times/2].Round(time.Millisecond), returns[times-1].Round(time.Millisecond))
			require.Less(t, returns[times/2], backWithin, "median")
		})
		if !ok {
			return // what follows would only repeat it
		}
	}
	if l != nil {
		l.tell(t)
	}
}

// awaitCalmDisk waits until no sync has been slow for ten seconds. A virtual machine that gives freed memory back to its host, as after an
// earlier test, stalls its disk for 0.3 s every two seconds meanwhile (docs/contributing/testing.md).
func awaitCalmDisk(t *testing.T) {
	f, err := os.CreateTemp(t.TempDir(), "")
	require.NoError(t, err)
	defer f.Close()
	calm := time.Now()
	require.Eventually(t, func() bool {
		began := time.Now()
		if _, err := f.WriteAt([]byte{0}, 0); err != nil || f.Sync() != nil || time.Since(began) > 50*time.Millisecond {
			calm = time.Now()
		}
		return time.Since(calm) > 10*time.Second
	}, 2*patience, 10*time.Millisecond, "the disk stalls: this machine is too busy for a measurement")
}

// backWithin is how soon a node that has missed nothing is online again once its processes are started.
const backWithin = time.Second

// returnOnce loses the last node of a cluster without load, and says how long it took to come back.
func returnOnce(t *testing.T, c *testcluster.Cluster, f fault) time.Duration {
	nodes := c.Nodes()
	victim := nodes[len(nodes)-1]
	f.lose(c, victim)
	for _, n := range nodes[:len(nodes)-1] {
		awaitWithout(n, victim)
	}
	began := time.Now()
	f.back(c, victim)
	whole(t, c)
	return time.Since(began)
}

func awaitWithout(n, lost *testcluster.Node) {
	n.WaitFor("a generation without the lost node", func(st testcluster.Status) bool {
		return st.Status == "online" && !slices.Contains(st.GenMembers, lost.ID)
	})
}

// electionTime is what a clean stop takes until the others go on, and more than that.
const electionTime = 25 * time.Millisecond

// loseOnce returns the others' longest silence, and how long the lost node took to be online again. calm is their longest silence in a moment
// before, measured as if the others had gone on without a node after electionTime: what the machine and the load do by themselves.
func loseOnce(t *testing.T, c *testcluster.Cluster, l *load, f fault, measured bool) (calm, gap, ret time.Duration) {
	nodes := c.Nodes()
	victim := nodes[len(nodes)-1]
	l.start(t)
	var probes []*probe
	for _, n := range nodes[:len(nodes)-1] {
		p := startProbe(t, n)
		p.block.Store(f.noErrors && measured) // a node that leaves waits 150 ms for them, which a busy machine may exceed
		probes = append(probes, p)
	}
	l.awaitProgress(t, c, 10)
	silence := func(p *probe, from, until time.Time) (longest time.Duration) {
		await(t, c, fmt.Sprintf("a commit on node %d", p.node), func() error {
			var ok bool
			if longest, ok = p.silence(from, until); !ok {
				return fmt.Errorf("none yet; errors by now: %v, %v", p.failures(), l.errors())
			}
			return nil
		})
		return longest
	}
	quiet := time.Now()
	for _, p := range probes {
		calm = max(calm, silence(p, quiet, quiet.Add(electionTime)))
	}
	lost := time.Now()
	var losing sync.WaitGroup
	losing.Go(func() { f.lose(c, victim) }) // PostgreSQL takes a second to stop, and the others should be back long before
	for _, p := range probes {
		awaitWithout(c.Node(p.node), victim)
		gap = max(gap, silence(p, lost, time.Now()))
	}
	excluded := time.Now()
	if measured && gap >= f.limit*9/10 {
		t.Logf("lost at %s, and the others were silent for %v\n%s", lost.Format("15:04:05.000"), gap, logs(c))
	}
	losing.Wait()
	for _, p := range probes { // the switch at its return ends what is being committed then, with 40001
		p.block.Store(false)
		silence(p, lost, time.Now())
	}
	// Some work that the lost node has to catch up with, and a table that it has never seen.
	db := c.Node(1).Connect()
	execAll(t, db, "CREATE TABLE IF NOT EXISTS meanwhile (id serial PRIMARY KEY, v text)",
		"INSERT INTO meanwhile (v) SELECT repeat('x', 100) FROM generate_series(1, 200)", "UPDATE meanwhile SET v = v || 'y' WHERE id % 3 = 0")
	for _, s := range l.commits(fmt.Sprintf("%d-", victim.ID)) {
		require.True(t, s.began.Before(excluded), "the lost node has committed")
	}
	began := time.Now()
	f.back(c, victim)
	whole(t, c)
	ret = time.Since(began)
	l.awaitProgress(t, c, 10)
	l.finish()
	for _, p := range probes {
		p.finish()
		if f.noErrors {
			require.Empty(t, p.failures(), "node %d", p.node)
		}
		for _, err := range p.failures() {
			// 57P03: of two elections in a row, it missed the first, and had something to catch up with.
			require.Contains(t, []string{"40001", "57P03"}, sqlState(err), "node %d: %v", p.node, err)
		}
	}
	l.check(t, c)
	return calm, gap, ret
}

// TestMinorityIsSilent: whom the others cannot reach any more tells nobody what he reads, in whatever way he is asked, but
// how he is; operators get in.
func TestMinorityIsSilent(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{MtmdSettings: []string{keepSessions}})
	n := c.Node(1)
	execAll(t, n.Connect(), "CREATE TABLE t (id int PRIMARY KEY, v text)", "INSERT INTO t VALUES (1, 'old'), (2, 'old')")
	plain, block, cursor := n.Connect(), n.Connect(), n.Connect()
	execAll(t, block, "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT * FROM t")
	execAll(t, cursor, "BEGIN", "DECLARE c CURSOR FOR SELECT * FROM t", "FETCH 1 FROM c")
	c.Partition("1/2,3")
	await(t, c, "a commit on node 2", func() error {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		db, err := c.Node(2).ConnectErr(ctx)
		if err != nil {
			return err
		}
		defer db.Close(context.Background())
		_, err = db.Exec(ctx, "UPDATE t SET v = 'new' WHERE id = 1")
		return err
	})
	refused := func(db *pgx.Conn, sql string) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		rows, err := db.Query(ctx, sql)
		if err == nil {
			for rows.Next() {
				t.Errorf("%s gave a row", sql)
			}
			err = rows.Err()
		}
		require.Equal(t, "57P03", sqlState(err), "%s: %v", sql, err)
		require.ErrorContains(t, err, "isolated", sql)
		pg, _ := errors.AsType[*pgconn.PgError](err)
		require.NotEmpty(t, pg.Hint, sql)
	}
	refused(plain, "SELECT * FROM t")
	refused(plain, "INSERT INTO t VALUES (3, 'lost') RETURNING *")
	refused(plain, "COPY t TO STDOUT")
	refused(block, "SELECT * FROM t")
	refused(cursor, "FETCH 1 FROM c")
	require.Equal(t, "isolated", one[string](t, plain, "SELECT status FROM mtm.status()"))
	require.Equal(t, "{1}", one[string](t, plain, "SELECT connected::text FROM mtm.status()"))
	require.NotEmpty(t, one[string](t, plain, "SHOW server_version"))
	execSQL(t, block, "ROLLBACK")
	ready, _ := exec.CommandContext(t.Context(), "pg_isready", "--dbname", n.URL()).Output()
	require.Contains(t, string(ready), "rejecting connections")
	cfg, err := pgx.ParseConfig(n.URL())
	require.NoError(t, err)
	cfg.RuntimeParams["application_name"] = "mtm_admin"
	admin, err := pgx.ConnectConfig(t.Context(), cfg)
	require.NoError(t, err)
	defer admin.Close(context.Background())
	require.Equal(t, "old", one[string](t, admin, "SELECT v FROM t WHERE id = 1"))
	c.Heal()
	whole(t, c)
	require.Equal(t, "new", one[string](t, plain, "SELECT v FROM t WHERE id = 1"))
	c.RequireEqual()
}

// TestTwoOfThreeDownAndAllRestarted: one node alone commits nothing and loses nothing; with the first that comes back it
// goes on. A power cut of all ends the same way.
func TestTwoOfThreeDownAndAllRestarted(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	l := newLoad(t, c, 2)
	l.start(t)
	l.awaitProgress(t, c, 10)
	c.Node(2).Kill()
	c.Node(3).Kill()
	await(t, c, "57P03 of the one that is left", func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		db, err := c.Node(1).ConnectErr(ctx)
		if err == nil {
			defer db.Close(context.Background())
			_, err = db.Exec(ctx, "INSERT INTO entries (id) VALUES ('alone')")
		}
		if sqlState(err) != "57P03" {
			return fmt.Errorf("got %w", err)
		}
		return nil
	})
	c.Node(2).Start()
	await(t, c, "commits of two", func() error {
		for i := range 2 {
			if st := c.Node(i + 1).Status(); st.Status != "online" {
				return fmt.Errorf("node %d: %s", i+1, st.Raw)
			}
		}
		return nil
	})
	c.Node(3).Start()
	whole(t, c)
	l.awaitProgress(t, c, 10)
	for _, n := range c.Nodes() {
		n.Kill()
	}
	require.NoError(t, c.Dev().StartAll(t.Context()))
	whole(t, c)
	l.awaitProgress(t, c, 10)
	l.finish()
	l.check(t, c)
	l.tell(t)
}

// TestTheIdOfALostTransactionIsGivenAgain: PostgreSQL dies with a transaction that is held open, of which its disk has nothing. Afterwards another one
// commits under the same transaction id, which says nothing of the first (soak seed 1798161884737427404).
func TestTheIdOfALostTransactionIsGivenAgain(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Nodes: 2}) // no election ends it meanwhile
	n := c.Node(1)
	db, pg := n.Connect(), n.ConnectPg()
	execAll(t, db, "CREATE TABLE t (v text)", "BEGIN", "NOTIFY t", "INSERT INTO t VALUES ('before')", "COMMIT")
	pid := one[int](t, db, "SELECT pg_backend_pid()")
	for _, flusher := range one[[]int](t, pg, `SELECT array_agg(pid) FROM pg_stat_activity
		WHERE backend_type = 'walwriter' OR application_name = 'mtm_capture_flush'`) {
		require.NoError(t, syscall.Kill(flusher, syscall.SIGSTOP))
	}
	var client sync.WaitGroup
	ctx, cancel := context.WithCancel(t.Context())
	defer client.Wait()
	defer cancel()
	client.Go(func() { db.Exec(ctx, "BEGIN; NOTIFY t; INSERT INTO t VALUES ('lost'); COMMIT") }) //nolint:errcheck // PostgreSQL is killed
	// Should something else flush it, or a stopped process hold a lock, this is a crash like any other.
	_ = awaitFor(c, 2*time.Second, "the session to hold it", func() error {
		return pg.QueryRow(ctx, "SELECT FROM pg_stat_activity WHERE pid = $1 AND state = 'idle in transaction' AND state_change < now() - interval '50 ms'", pid).Scan()
	})
	n.KillPostgres()
	n.StartPostgres()
	whole(t, c)
	for _, n := range []*testcluster.Node{n, c.Node(2)} {
		retried(t, n.Connect(), "INSERT INTO t VALUES ('after')")
	}
	await(t, c, "the end of the lost transaction", func() error {
		if st := n.Status(); !bytes.Contains(st.Raw, []byte(`"in_flight":0`)) {
			return fmt.Errorf("%s", st.Raw)
		}
		return nil
	})
	c.RequireEqual()
}

// allFrozen: nobody calls the others dead for a time in which he could not hear them.
func allFrozen(t *testing.T, c *testcluster.Cluster) {
	whole(t, c)
	before := c.Node(1).Status().GenNum
	var daemons []int
	for _, n := range c.Nodes() {
		daemons = append(daemons, n.Info().MtmdPid)
	}
	signal := func(s syscall.Signal) {
		for _, pid := range daemons {
			require.NoError(t, syscall.Kill(pid, s))
		}
	}
	for range 5 {
		signal(syscall.SIGSTOP)
		time.Sleep(1500 * time.Millisecond) // as long as the fault lasts
		signal(syscall.SIGCONT)
		for _, n := range c.Nodes() {
			require.Equal(t, 1, one[int](t, n.Connect(), "SELECT 1"))
		}
	}
	require.Equal(t, before, c.Node(1).Status().GenNum)
}
