package scenario

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
	"mtm/testcluster"
)

// TestAway measures how a node comes back that missed much, while the others write all they can. "make away" sets the variables;
// without them, the node misses 12 MiB (LONG=1: 32):
//
//	MTM_AWAY        how long node 3 is away, under pgbench -N on nodes 1 and 2
//	MTM_AWAY_MIB    instead: how much is written meanwhile, in transactions of 2000 rows of 1 KB
//	MTM_AWAY_PPROF  a file for a profile of 5 s of node 3's mtmd as it catches up
func TestAway(t *testing.T) {
	testcluster.Long(t)
	text, mib := os.Getenv("MTM_AWAY"), os.Getenv("MTM_AWAY_MIB")
	if text+mib != "" {
		t.Setenv("MTM_MEMORY_DIR", os.TempDir()) // a measurement needs a real disk
	}
	switch {
	case mib != "":
		n, err := strconv.ParseInt(mib, 10, 64)
		require.NoError(t, err)
		awayForVolume(t, n<<20, true)
	case text != "":
		d, err := time.ParseDuration(text)
		require.NoError(t, err)
		awayForTime(t, d)
	default:
		awayForVolume(t, testsize.Of[int64](12, 32)<<20, false)
	}
}

// comeBack starts node 3 and gives how long it takes until it is online, and what it was at.
func comeBack(t *testing.T, c *testcluster.Cluster) time.Duration {
	pg := map[int]*pgx.Conn{1: c.Node(1).ConnectPg(), 2: c.Node(2).ConnectPg()}
	survivors := []map[string]time.Duration{cpuTime(t, c.Node(1), pg[1]), cpuTime(t, c.Node(2), pg[2])}
	began := time.Now()
	c.Node(3).Start()
	t.Logf("PostgreSQL and mtmd answer after %v", time.Since(began).Round(10*time.Millisecond))
	pg[3] = c.Node(3).ConnectPg()
	if out := os.Getenv("MTM_AWAY_PPROF"); out != "" {
		go profile(t, c.Node(3).HTTP(), out)
	}
	last := ""
	for end := time.Now().Add(time.Hour); time.Now().Before(end); {
		st := c.Node(3).Status()
		if st.Status != last {
			t.Logf("%s after %v", st.Status, time.Since(began).Round(10*time.Millisecond))
			last = st.Status
		}
		if st.Status == "online" && len(st.GenMembersOnline) == 3 {
			took := time.Since(began)
			t.Logf("processor time meanwhile: node 3: %s; node 1: %s; node 2: %s", tellTime(nil, cpuTime(t, c.Node(3), pg[3])),
				tellTime(survivors[0], cpuTime(t, c.Node(1), pg[1])), tellTime(survivors[1], cpuTime(t, c.Node(2), pg[2])))
			return took
		}
		time.Sleep(20 * time.Millisecond) // pacing: it is asked for its status
	}
	t.Fatal("it does not come back")
	return 0
}

func profile(t *testing.T, base, file string) {
	answer, err := http.Get(base + "/debug/pprof/profile?seconds=5")
	if err != nil {
		t.Log(err)
		return
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err == nil {
		err = os.WriteFile(file, body, 0o644)
	}
	if err != nil {
		t.Log(err)
	}
}

// keptWAL is what PostgreSQL keeps for its slot.
func keptWAL(t *testing.T, pg *pgx.Conn) int64 {
	return one[int64](t, pg,
		"SELECT coalesce(max(pg_wal_lsn_diff(pg_current_wal_lsn(), restart_lsn)), 0)::bigint FROM pg_replication_slots WHERE slot_type = 'logical'")
}

// awayOptions are about those of make bench.
var awayOptions = testcluster.Options{NoProxy: true, Socket: true, Settings: []string{"shared_buffers=512MB"}}

func awayForTime(t *testing.T, away time.Duration) {
	o := awayOptions
	o.EqualCPU = true // what is asked is what the others notice: on machines of their own they would not share processors with the one that starts
	c := testcluster.Start(t, o)
	initPgbench(t, c, 5)
	stop1, stop2 := startPgbench(t, c.Node(1), "simple-update", 8), startPgbench(t, c.Node(2), "simple-update", 8)
	began := time.Now()
	wait := func(d time.Duration) int { time.Sleep(d); return int(time.Since(began).Seconds()) }
	steady := wait(5 * time.Second)
	lost := wait(10 * time.Second)
	c.Node(3).Kill()
	back := wait(away)
	took := comeBack(t, c)
	online := wait(0)
	end := wait(5 * time.Second)
	tps := make([]float64, end)
	for _, s := range append(stop1(), stop2()...) {
		if second := int(s.ended.Sub(began).Seconds()); second < end {
			tps[second]++
		}
	}
	part := func(from, to int) (mean, least float64) {
		p := tps[min(from, len(tps)-1):min(max(to, from+1), len(tps))]
		for _, v := range p {
			mean += v / float64(len(p))
		}
		return mean, slices.Min(p)
	}
	tell := func(from, to int) string {
		mean, least := part(from, to)
		return fmt.Sprintf("mean %.0f, least second %.0f", mean, least)
	}
	t.Logf("online again %v after the order to start it; it was away for %v", took.Round(10*time.Millisecond), away)
	t.Logf("tps of the others: with node 3: %s; without: %s; while it caught up: %s; after: %s",
		tell(steady, lost), tell(lost, back), tell(back, online), tell(online+1, end))
	t.Logf("tps of each second, from the one before its start on: %.0f", tps[min(back-1, len(tps)):])
	require.Less(t, took, 10*time.Second)
	with, _ := part(steady, lost)
	_, least := part(lost, end)
	require.Greater(t, least, with/2, "what the others do in any second since it was lost")
	c.RequireEqual()
}

// awayForVolume compares rates only if measured: with a small volume, the start of the node outweighs them.
func awayForVolume(t *testing.T, volume int64, measured bool) {
	c := testcluster.Start(t, awayOptions)
	for node := 1; node <= 2; node++ {
		execSQL(t, c.Node(1).Connect(), fmt.Sprintf("CREATE TABLE volume%d (n bigint, i int, v text, PRIMARY KEY (n, i))", node))
	}
	c.Node(3).Kill()
	for node := 1; node <= 2; node++ {
		awaitWithout(c.Node(node), c.Node(3))
	}
	const txn = 2000 << 10 // bytes of values
	const keep = 200       // transactions, then the table is emptied: three nodes share this disk
	var written atomic.Int64
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var running sync.WaitGroup
	for node := 1; node <= 2; node++ {
		db := c.Node(node).Connect()
		running.Go(func() {
			for n := 1; ctx.Err() == nil; n++ {
				sql := fmt.Sprintf("INSERT INTO volume%d SELECT %d, i, repeat(md5((i * %[2]d::bigint)::text), 32) FROM generate_series(1, 2000) i", node, n)
				if n%keep == 0 {
					sql = fmt.Sprintf("TRUNCATE volume%d", node)
				}
				_, err := db.Exec(ctx, sql)
				switch {
				case n%keep == 0 && err == nil:
				case err == nil:
					written.Add(txn)
				case sqlState(err) == "40001" && ctx.Err() == nil:
					t.Logf("node %d: %v: %s", node, err, detailOf(err))
				case ctx.Err() == nil:
					t.Errorf("node %d: %v", node, err)
					return
				}
			}
		})
	}
	survivors := []*pgx.Conn{c.Node(1).ConnectPg(), c.Node(2).ConnectPg()}
	began, kept := time.Now(), int64(0)
	for written.Load() < volume && !t.Failed() {
		time.Sleep(time.Second)
		kept = max(kept, keptWAL(t, survivors[0]), keptWAL(t, survivors[1]))
	}
	missed, took := written.Load(), time.Since(began)
	rate := float64(missed) / took.Seconds()
	var since, own atomic.Int64 // WAL kept once node 3 is back: by the others, by itself
	running.Go(func() {
		for ctx.Err() == nil {
			for _, pg := range survivors {
				since.Store(max(since.Load(), keptWAL(t, pg)))
			}
			if pg, err := c.Node(3).ConnectPgErr(ctx); err == nil {
				own.Store(max(own.Load(), keptWAL(t, pg)))
				pg.Close(ctx) //nolint:errcheck // it was of use
			}
			time.Sleep(time.Second)
		}
	})
	back := comeBack(t, c)
	all := written.Load()
	cancel()
	running.Wait()
	mb := func(n float64) string { return fmt.Sprintf("%.1f MB", n/1e6) }
	t.Logf("missed %s, written in %v: %s/s; WAL that a survivor kept for its slot at most: %s; while node 3 caught up: %s, and node 3 itself %s",
		mb(float64(missed)), took.Round(time.Second), mb(rate), mb(float64(kept)), mb(float64(since.Load())), mb(float64(own.Load())))
	t.Logf("caught up with %s in %v: %s/s, while the others wrote %s/s", mb(float64(all)), back.Round(10*time.Millisecond),
		mb(float64(all)/back.Seconds()), mb(float64(all-missed)/back.Seconds()))
	if volume >= 4<<30 { // of less, all was written since PostgreSQL last noted what runs, which it does every 15 s
		require.Less(t, kept, volume/2, "PostgreSQL keeps no WAL for who is away")
		require.Less(t, own.Load(), volume/2, "nor for a slot that rests")
	}
	if measured {
		require.Less(t, rate, float64(all)/back.Seconds(), "it catches up faster than a full load of the others writes")
	}
	c.RequireEqual()
}
