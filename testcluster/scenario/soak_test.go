package scenario

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
	"mtm/testcluster"
	"mtm/testcluster/faults"
)

// soakPause paces the clients of the workloads, except in make soak: nodes heal much later beside clients that take all the processors.
var soakPause = testsize.Of(100*time.Millisecond, 0)

// bulk is load of another kind: large transactions, which travel in spill files, and DDL. Each writes rows of one number.
type bulk struct {
	urls    []string
	rows    int
	pause   time.Duration // see session
	stop    atomic.Bool
	running sync.WaitGroup
	next    atomic.Int64

	mu    sync.Mutex
	fates map[int64]fate
}

func newBulk(t testing.TB, c *testcluster.Cluster, rows int) *bulk {
	b := &bulk{rows: rows, pause: 5 * soakPause, fates: map[int64]fate{}}
	for _, n := range c.Nodes() {
		b.urls = append(b.urls, n.URL())
	}
	execAll(t, c.Node(1).Connect(), "CREATE TABLE bulk (n bigint, i int, v text, PRIMARY KEY (n, i))")
	return b
}

func (b *bulk) start(t testing.TB) {
	b.stop.Store(false)
	for node := range b.urls {
		b.running.Add(1)
		go func() {
			defer b.running.Done()
			b.client(node)
		}()
	}
	t.Cleanup(b.finish)
}

func (b *bulk) finish() {
	b.stop.Store(true)
	b.running.Wait()
}

func (b *bulk) client(node int) {
	s := session{url: b.urls[node], app: "bulk", pause: b.pause}
	defer s.close()
	for !b.stop.Load() {
		if !s.open() {
			continue
		}
		n := b.next.Add(1)
		ctx, cancel := context.WithTimeout(context.Background(), txLimit)
		var err error
		before := false
		if n%4 == 0 {
			before, err = b.block(ctx, s.conn, n)
		} else {
			_, err = s.conn.Exec(ctx, "INSERT INTO bulk SELECT $1, i, repeat(md5(i::text), 8) FROM generate_series(1, $2::int) i", n, b.rows)
		}
		cancel()
		b.mu.Lock()
		b.fates[n] = fateOf(err, before)
		b.mu.Unlock()
		s.after(err)
		time.Sleep(100 * time.Millisecond) // pacing: it is meant to be rare
	}
}

// block is a transaction with a table of its own, which the next one drops.
func (b *bulk) block(ctx context.Context, db *pgx.Conn, n int64) (before bool, err error) {
	tx, err := db.Begin(ctx)
	if err != nil {
		return true, err
	}
	for _, sql := range []string{
		fmt.Sprintf("CREATE TABLE bulk_%d (i int PRIMARY KEY, v text)", n),
		fmt.Sprintf("INSERT INTO bulk_%d SELECT i, 'x' FROM generate_series(1, 50) i", n),
		fmt.Sprintf("INSERT INTO bulk SELECT %d, i, 'ddl' FROM generate_series(1, %d) i", n, b.rows),
	} {
		if _, err := tx.Exec(ctx, sql); err != nil {
			tx.Rollback(ctx) //nolint:errcheck // the session may be gone
			return true, err
		}
	}
	return false, tx.Commit(ctx)
}

func (b *bulk) check(t testing.TB, c *testcluster.Cluster) {
	rows, err := c.Node(2).ConnectPg().Query(t.Context(), "SELECT n, count(*)::int FROM bulk GROUP BY n")
	require.NoError(t, err)
	found := map[int64]int{}
	var n int64
	var count int
	_, err = pgx.ForEachRow(rows, []any{&n, &count}, func() error { found[n] = count; return nil })
	require.NoError(t, err)
	for n, f := range b.fates {
		switch got := found[n]; {
		case f == committed && got == 0:
			t.Errorf("S2: bulk %d was acknowledged, and is lost", n)
		case f == nowhere && got > 0:
			t.Errorf("S4: bulk %d was refused, and is there", n)
		case got != 0 && got != b.rows:
			t.Errorf("S1: bulk %d has %d rows", n, got)
		}
	}
	t.Logf("bulk: %d tried, %d there", len(b.fates), len(found))
}

// TestSoak does to a cluster under load whatever package faults can, at random, several things at a time, and checks S1 to S9 and S11 after each
// round: three nodes, two with a referee, and three with three databases. Then a job queue runs, without faults and with them. It is for "make soak": what it meets differs from run to run. The environment says more:
//
//	MTM_SOAK          for how long, of each; without it, one round of seed 1, and on three nodes one against a subscriber's node and one with a limping PostgreSQL
//	MTM_SOAK_SEED     chooses the faults (that of the clock; it is logged). It repeats the faults, not what they meet
//	MTM_SOAK_ONLY     "cut off,kill": these faults only; each slow one at least once
//	MTM_SOAK_STRICT   1: plain reads must be linearizable, too
//	MTM_SOAK_GO_ON    1: a violation of S11 fails the run, but does not end it
//	LONG              1: the clients do not pause, and slow faults last 40 s
func TestSoak(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	text, seed := os.Getenv("MTM_SOAK"), uint64(time.Now().UnixNano())
	if text == "" {
		text, seed = "0s", 1
	}
	limit, err := time.ParseDuration(text)
	require.NoError(t, err)
	if text := os.Getenv("MTM_SOAK_SEED"); text != "" {
		seed, err = strconv.ParseUint(text, 10, 64)
		require.NoError(t, err)
	}
	t.Run("three nodes", func(t *testing.T) { soak(t, testcluster.Options{FaultDisks: true}, limit, seed) })
	t.Run("two and a referee", func(t *testing.T) {
		// PostgreSQL heeds a cancel request even behind CommandComplete where it logs durations.
		soak(t, testcluster.Options{Nodes: 2, Referee: true, FaultDisks: true, Settings: []string{"log_duration=on"}}, limit, seed)
	})
	t.Run("databases", func(t *testing.T) { soak(t, testcluster.Options{FaultDisks: true, AllDatabases: true}, limit, seed) })
	t.Run("queue", func(t *testing.T) { soakQueue(t, limit, seed, false) })
	t.Run("queue with faults", func(t *testing.T) { soakQueue(t, limit, seed, true) })
}

// TestFaults does what no other test here does to a cluster, one after the other, with the workloads and checks of TestSoak. Nodes heal without load,
// which takes less time; TestSoak and TestALostNodeStopsNobody have them heal under load.
func TestFaults(t *testing.T) {
	t.Parallel()
	w := newWorkloads(t, testcluster.Start(t, testcluster.Options{FaultDisks: true}))
	for _, name := range []string{"loss", "slow disk", "full disk", "failing fsync", "power loss", "power loss of all", "clock jump"} {
		ok := t.Run(name, func(t *testing.T) {
			in := w.injector(t, faults.Options{Seed: 1, Only: []string{name}, Log: t.Logf})
			w.round(t, in, func() error { return in.Strike(t.Context(), 1) }, true)
		})
		if !ok {
			return // what follows would only repeat it
		}
	}
	w.tell(t)
}

// workloads are all four on one cluster.
type workloads struct {
	c *testcluster.Cluster
	l *load
	b *bulk
	r *registers
	g *guards

	beside     string      // the database of l and g; "": the home
	passing    *passing    // nil: there is one database
	subscriber *subscriber // may be nil

	bystanders *bystanders // of this round; nil: S11 is not checked
}

func newWorkloads(t testing.TB, c *testcluster.Cluster) *workloads {
	w := &workloads{c: c, l: newLoad(t, c, 2), b: newBulk(t, c, 1000), r: newRegisters(t, c), g: newGuards(t, c)}
	w.l.users, w.l.pause = true, soakPause
	return w
}

// newWorkloadsOnDatabases puts two of them in a second database, and has a third come and go.
func newWorkloadsOnDatabases(t testing.TB, c *testcluster.Cluster) *workloads {
	execSQL(t, c.Node(1).Connect(), "CREATE DATABASE shop")
	shop := c.In("shop")
	w := &workloads{c: c, l: newLoad(t, shop, 2), b: newBulk(t, c, 1000), r: newRegisters(t, c), g: newGuards(t, shop), beside: "shop", passing: newPassing(c)}
	w.l.users, w.l.pause = true, soakPause
	return w
}

func (w *workloads) finish() {
	if w.passing != nil {
		w.passing.finish()
	}
	w.l.finish()
	w.b.finish()
	w.r.finish()
	w.g.finish()
}

// relieve lets a node catch up. Bystanders go on, because its return must give them no error.
func (w *workloads) relieve() {
	if w.bystanders != nil {
		w.bystanders.pace.Store(int64(10 * bystanderPace))
	}
	w.finish()
}

func (w *workloads) tell(t testing.TB) {
	w.l.tell(t)
	t.Logf("bulk: %d; registers: %d swaps, %d reads", len(w.b.fates), w.r.swaps, w.r.reads)
}

func (w *workloads) injector(t testing.TB, o faults.Options) *faults.Injector {
	o.Dev, o.Relief = w.c.Dev(), w.relieve
	in, err := faults.New(t.Context(), o)
	require.NoError(t, err)
	return in
}

// round has strike inject faults under load, mends them, and checks S1 to S9. calm: the load has ended by then.
func (w *workloads) round(t *testing.T, in *faults.Injector, strike func() error, calm bool) {
	c, l := w.c.For(t), w.l
	l.start(t)
	w.b.start(t)
	w.r.start(t, c)
	w.g.start(t)
	if w.passing != nil {
		w.passing.start(t)
	}
	l.awaitProgress(t, c, 5)
	require.NoError(t, strike(), logs(c))
	if calm {
		w.finish()
	}
	if err := in.Mend(t.Context()); err != nil {
		t.Fatalf("%v\n%s\n%s", err, diagnosis(t, c), logs(c))
	}
	l.start(t) // if it was held back
	whole(t, c)
	l.recovered(t, c)
	w.finish()
	if w.bystanders != nil {
		w.bystanders.check(t, in.Health())
	}
	began := time.Now()
	l.check(t, c.In(w.beside))
	w.b.check(t, c)
	w.r.check(t, c)
	w.g.check(t, c.In(w.beside))
	if w.passing != nil {
		c.RequireEqual()
		w.passing.check(t, c)
	}
	if w.subscriber != nil {
		w.subscriber.check(t, c)
	}
	t.Logf("%s checked in %v", time.Now().Format("15:04:05.000"), time.Since(began).Round(time.Millisecond))
}

// soakRound injects the faults of one round.
type soakRound func(*bystanders) error

// steadyRound is round with the checks of S11.
func (w *workloads) steadyRound(t *testing.T, in *faults.Injector, strike soakRound) {
	b := startBystanders(t, w.c.In(w.beside))
	w.bystanders = b
	w.round(t, in, func() error { return strike(b) }, false)
	in.Recovered()
	w.l.pause, w.b.pause = soakPause, 5*soakPause
}

// lighten leaves only bank and bulk running, both paced, so that a bystander's rate depends on the fault and not on the processors.
func (w *workloads) lighten(t *testing.T) {
	w.finish()
	w.l.pause, w.b.pause = 300*time.Millisecond, time.Second
	w.l.start(t)
	w.b.start(t)
}

// soakRounds is the cycle of rounds: faults anywhere, a slow fault, faults of one part, and again with the next slow fault.
func (w *workloads) soakRounds(t *testing.T, in *faults.Injector) (rounds []soakRound) {
	anywhere := func(*bystanders) error { return in.Strike(t.Context(), 5) }
	onePart := func(*bystanders) error { return in.StrikeOne(t.Context(), 5) }
	slow := in.Slow()
	if len(slow) == 0 {
		return []soakRound{anywhere, onePart}
	}
	for i := range slow {
		f := slow[(in.Seed-1+uint64(i))%uint64(len(slow))] // seed 1 begins with the first
		sustain := func(b *bystanders) error {
			w.lighten(t)
			return b.sustain(t, in, f)
		}
		if in.CanStrike() {
			rounds = append(rounds, anywhere, sustain, onePart)
		} else {
			rounds = append(rounds, sustain)
		}
	}
	return rounds
}

func soak(t *testing.T, o testcluster.Options, limit time.Duration, seed uint64) {
	t.Logf("MTM_SOAK_SEED=%d", seed)
	begin := newWorkloads
	if o.AllDatabases {
		begin = newWorkloadsOnDatabases
	}
	// A node stays out for at most 32 times this: longer than a flapping link is up, and shorter than Mend waits under load.
	o.MtmdSettings = []string{fmt.Sprintf("rejoin_delay=%dms", testsize.Of(125, 500))}
	if o.Referee {
		o.MtmdSettings = append(o.MtmdSettings, "exclude_slow_nodes=always")
	}
	w := begin(t, testcluster.Start(t, o))
	if limit > 0 { // an incident of the scrub fails the test, as any other does
		operate(t, w.c, "scrub", "pace", "--percent", "100", "--every", "0s")
	}
	execSQL(t, w.c.Node(1).Connect(), "CREATE ROLE pool LOGIN")
	execAll(t, w.c.In(w.beside).Node(1).Connect(), fileOfSQL, "CREATE TABLE bystanders (id uuid PRIMARY KEY, node int)",
		breakableIndex("bystanders", "node"))
	options := faults.Options{Seed: seed, Points: failPoints(t), Role: "pool", Breakable: true, Log: t.Logf}
	if text := os.Getenv("MTM_SOAK_ONLY"); text != "" {
		options.Only = strings.Split(text, ",")
	}
	in := w.injector(t, options)
	w.r.strict = os.Getenv("MTM_SOAK_STRICT") != ""
	cycle, rounds, fewest := w.soakRounds(t, in), 0, 1
	if !o.Referee && !o.AllDatabases {
		w.subscriber = newSubscriber(t, w.c)
	}
	if len(options.Only) > 0 {
		fewest = len(cycle)
	} else if w.subscriber != nil {
		cycle, fewest = slices.Insert(cycle, 0, func(*bystanders) error { return w.strikePublisher(t, in) }), 3
	}
	for end := time.Now().Add(limit); rounds < fewest || time.Now().Before(end); rounds++ {
		w.steadyRound(t, in, cycle[rounds%len(cycle)])
		require.False(t, t.Failed() && os.Getenv("MTM_SOAK_GO_ON") == "", "round %d failed", rounds+1)
	}
	w.tell(t)
	if limit > 0 {
		scrub := scrubOf(t, w.c)
		t.Logf("scrub: %s; skipped: %q", scrub.Text(time.Now()), scrub.Skipped)
		require.NotZero(t, scrub.LastPass)
	}
	counts := in.Counts()
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		t.Logf("fault: %4d %s", counts[name], name)
	}
	require.False(t, t.Failed())
	t.Logf("%d rounds, seed %d, no violation", rounds, seed)
}

// recovered waits until each node commits again, with the patience that a machine needs on which every processor has ten customers, and
// says how long it took.
func (l *load) recovered(t testing.TB, c *testcluster.Cluster) {
	began, from := time.Now(), make([]int64, len(l.acked))
	for i := range from {
		from[i] = l.acked[i].Load()
	}
	more := func() (all []int64) {
		for i := range from {
			all = append(all, l.acked[i].Load()-from[i])
		}
		return all
	}
	err := awaitFor(c, 3*patience, "commits on every node", func() error {
		if slices.Min(more()) < 5 {
			return fmt.Errorf("by node: %v; errors by now: %v", more(), l.errors())
		}
		return nil
	})
	if err != nil {
		t.Fatalf("%v\n%s", err, diagnosis(t, c))
	}
	t.Logf("%s commits by node %v in %v", time.Now().Format("15:04:05.000"), more(), time.Since(began).Round(time.Millisecond))
}

// diagnosis asks every node what it is about, and leaves what its goroutines do in the cluster's directory.
func diagnosis(t testing.TB, c *testcluster.Cluster) string {
	var b strings.Builder
	for _, n := range c.Nodes() {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		fmt.Fprintf(&b, "--- node %d: %s\n", n.ID, get(ctx, n.HTTP()+"/status"))
		path := filepath.Join(c.Dev().Dir(), fmt.Sprintf("goroutines-%d", n.ID))
		os.WriteFile(path, get(ctx, n.HTTP()+"/debug/pprof/goroutine?debug=2"), 0o644) //nolint:errcheck // it is only for us
		if db, err := n.ConnectPgErr(ctx); err == nil {
			rows, _ := db.Query(ctx, `SELECT format('%s %s %s %s %s blocked by %s: %s', pid, application_name, state, wait_event_type, wait_event,
				pg_blocking_pids(pid), left(query, 120)) FROM pg_stat_activity WHERE state <> 'idle' OR application_name LIKE 'mtm%' ORDER BY 1`)
			lines, err := pgx.CollectRows(rows, pgx.RowTo[string])
			fmt.Fprintf(&b, "%s %v\n", strings.Join(lines, "\n"), err)
			db.Close(ctx) //nolint:errcheck // done with it
		}
		cancel()
	}
	return b.String()
}

func get(ctx context.Context, url string) []byte {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return []byte(err.Error())
	}
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return []byte(err.Error())
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, 8<<20))
	if err != nil {
		return []byte(err.Error())
	}
	return text
}
