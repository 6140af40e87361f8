package scenario

import (
	"cmp"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
	"mtm/testcluster"
)

const growthSchema = `CREATE EXTENSION pg_stat_statements; CREATE ROLE batcher LOGIN IN ROLE pg_read_all_stats; GRANT CREATE ON SCHEMA public TO batcher;
	SET LOCAL ROLE batcher;
	CREATE TABLE counter (id int PRIMARY KEY, n int); INSERT INTO counter VALUES (1, 0); CREATE TABLE log (id serial PRIMARY KEY);
	CREATE FUNCTION locked() RETURNS void LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock(1); UPDATE counter SET n = n + 1; END';
	CREATE PROCEDURE bump() LANGUAGE plpgsql AS 'BEGIN UPDATE counter SET n = n + 1; COMMIT; END';
	CREATE PROCEDURE outer_bump() LANGUAGE plpgsql AS 'BEGIN CALL bump(); UPDATE counter SET n = n + 1; END';
	CREATE PROCEDURE careful(k int) LANGUAGE plpgsql AS 'BEGIN UPDATE counter SET n = n + k; EXCEPTION WHEN others THEN ROLLBACK; RAISE; END'`

// gatewayWays has the requests of one repetition of each way in which the gateway runs a request. One with $1 goes by the extended protocol.
var gatewayWays = []struct {
	name     string
	requests []string
}{
	{"guard", []string{"SELECT n FROM counter", "SELECT n FROM counter WHERE id = $1"}},
	{"block", []string{"BEGIN", "INSERT INTO log DEFAULT VALUES", "COMMIT", "UPDATE counter SET n = n + $1"}},
	{"held open", []string{"BEGIN; UPDATE counter SET n = n + 1; NOTIFY growth; COMMIT"}},
	{"trial", []string{"BEGIN", "SELECT FROM counter WHERE id = $1 FOR UPDATE", "SELECT locked()", "COMMIT"}},
	{"procedure", []string{"CALL outer_bump()", "CALL careful($1)", "DO 'BEGIN COMMIT; END'"}},
	{"DDL", []string{"CREATE TABLE passing (id int PRIMARY KEY); DROP TABLE passing"}},
	{"login", nil},
}

// A way is repeated for minRounds, and then for as long as something seems to leak. Only what still does after maxRounds fails the test:
// caches, pools and noise are bounded, and cannot keep up with the allowance for so long.
const minRounds, maxRounds = 3, 20

// allowance returns by how much a resource may grow in a round of n repetitions. Memory comes in pages and blocks.
func allowance(resource string, n int) int64 {
	if strings.HasSuffix(resource, "bytes") {
		return 64<<10 + 100*int64(n)
	}
	return 0
}

// TestNothingGrows repeats each way in one session, and watches what the nodes keep.
func TestNothingGrows(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{
		NoProxy: true, MtmdEnv: []string{fmt.Sprint("GODEBUG=memprofilerate=", sampledBytes)},
		Settings: []string{"shared_preload_libraries=pg_stat_statements", "pg_stat_statements.track=all"},
	})
	execSQL(t, c.Node(1).Connect(), growthSchema)
	requireHistoriesExist(t, c.Node(1).Info().MtmdPid)
	g := gauges{c: c, db: newBatcher(t, c.Node(1).URL()).Conn}
	for _, n := range c.Nodes() {
		g.direct = append(g.direct, n.ConnectPg())
	}
	n := testsize.Of(40, 600)
	for _, way := range gatewayWays {
		t.Run(way.name, func(t *testing.T) {
			least, leaks := findLeaks(t, n, func() usage {
				for range n {
					g.repeat(t, way.requests)
				}
				return g.read(t)
			})
			for _, resource := range slices.Sorted(maps.Keys(least)) {
				t.Logf("%s: %d", resource, least[resource])
			}
			for _, resource := range leaks {
				t.Errorf("%s: %d more for each %d repetitions, through %d rounds", resource, least[resource], n, maxRounds)
			}
		})
	}
}

// findLeaks runs rounds of n repetitions, of which the first only fills caches. It returns the least growth per round that it saw of each
// resource, and the resources for which even that exceeds the allowance.
//
// A heap is judged by its average since the first round. One round says nothing about it, because the buffers in the sync.Pools of pgx and gRPC
// come and go by several times the allowance.
func findLeaks(t *testing.T, n int, round func() usage) (least map[string]int64, leaks []string) {
	t.Helper()
	least = map[string]int64{}
	saw := func(resource string, growth int64) {
		if known, ok := least[resource]; !ok || growth < known {
			least[resource] = growth
		}
	}
	first := round()
	for done, before := 1, first; ; done++ {
		after := round()
		for resource := range after {
			if !strings.HasSuffix(resource, heapResource) {
				saw(resource, after.largestGrowth(resource, before))
			} else if done >= minRounds {
				saw(resource, after.gains(resource, first)/int64(done))
			}
		}
		before = after
		if done < minRounds {
			continue
		}
		leaks = slices.DeleteFunc(slices.Sorted(maps.Keys(least)), func(r string) bool { return least[r] <= allowance(r, n) })
		if len(leaks) == 0 {
			return least, nil
		}
		if done == maxRounds {
			for _, resource := range leaks {
				t.Logf("%s: grew most in %s", resource, after.topGainer(resource, first))
			}
			return least, leaks
		}
		t.Logf("still growing after %d rounds: %q", done, leaks)
	}
}

// heapResource ends the name of a resource whose holders are the functions that allocated it.
const heapResource = "mtmd's heap in bytes"

// usage has amounts by resource and then by holder, such as a process.
type usage map[string]map[string]int64

func (u usage) set(resource, holder string, amount int64) {
	if u[resource] == nil {
		u[resource] = map[string]int64{}
	}
	u[resource][holder] = amount
}

// largestGrowth returns the most that one holder's amount has grown, among the holders that were there before.
func (u usage) largestGrowth(resource string, before usage) int64 {
	growth := int64(math.MinInt64)
	for holder, amount := range u[resource] {
		if earlier, ok := before[resource][holder]; ok {
			growth = max(growth, amount-earlier)
		}
	}
	return growth
}

// gains adds up the growth of the holders that have grown. Those that shrank, such as idle connections that were closed, cannot hide a leak.
func (u usage) gains(resource string, before usage) (sum int64) {
	for holder, amount := range u[resource] {
		sum += max(0, amount-before[resource][holder])
	}
	return sum
}

// topGainer returns the holder whose amount has grown most.
func (u usage) topGainer(resource string, before usage) string {
	gain := func(holder string) int64 { return u[resource][holder] - before[resource][holder] }
	return slices.MaxFunc(slices.Collect(maps.Keys(u[resource])), func(a, b string) int { return cmp.Compare(gain(a), gain(b)) })
}

type gauges struct {
	c      *testcluster.Cluster
	db     *pgx.Conn
	direct []*pgx.Conn
}

func (g gauges) repeat(t *testing.T, requests []string) {
	t.Helper()
	if requests == nil {
		db, err := pgx.ConnectConfig(t.Context(), g.db.Config())
		require.NoError(t, err)
		execSQL(t, db, "SELECT n FROM counter")
		require.NoError(t, db.Close(t.Context()))
	}
	for _, sql := range requests {
		if strings.Contains(sql, "$1") {
			require.NoError(t, execIn(t.Context(), g.db, false, sql, 1))
		} else {
			execSQL(t, g.db, sql)
		}
	}
}

func (g gauges) read(t *testing.T) usage {
	t.Helper()
	u := usage{}
	u.set("the session's memory in bytes", "", one[int64](t, g.db, "SELECT sum(used_bytes)::int8 FROM pg_backend_memory_contexts"))
	u.set("the session's prepared statements", "", one[int64](t, g.db, "SELECT count(*) FROM pg_prepared_statement()"))
	for i, n := range g.c.Nodes() {
		info, pg := n.Info(), g.direct[i]
		note := func(resource string, amount int64) { u.set(fmt.Sprintf("node %d: %s", n.ID, resource), "", amount) }
		note("entries in pg_stat_statements", one[int64](t, pg, "SELECT count(*) FROM pg_stat_statements(false)"))
		note("functions", one[int64](t, pg, "SELECT count(*) FROM pg_proc"))
		note("backends", one[int64](t, pg, "SELECT count(*) FROM pg_stat_activity"))
		note("files", countFiles(t, filepath.Join(info.PgData, "pg_stat_tmp"))+countFiles(t, filepath.Join(filepath.Dir(info.MtmdConf), "mtmd")))
		note("mtmd's open files", countFiles(t, fmt.Sprintf("/proc/%d/fd", info.MtmdPid)))
		u[fmt.Sprintf("node %d: %s", n.ID, heapResource)] = heapInUse(t, readProfile(t, info.HTTP, "heap?gc=1&debug=1"))
		note("mtmd's goroutines", numberAfter(t, "total", readProfile(t, info.HTTP, "goroutine?debug=1")))
		for _, pid := range one[[]int](t, pg, "SELECT array_agg(pid) FROM pg_stat_activity WHERE pid <> pg_backend_pid() AND datname IS NOT NULL") {
			if status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid)); err == nil && strings.Contains(string(status), "RssAnon:") { // else it has ended
				u.set(fmt.Sprintf("node %d: a backend's memory in bytes", n.ID), strconv.Itoa(pid), numberAfter(t, "RssAnon:", string(status))<<10)
			}
		}
	}
	return u
}

// sampledBytes is the average distance between the allocations that a heap profile records.
const sampledBytes = 4096

// histories match the functions that fill mtmd's bounded histories, which take longer to fill than this test runs. Each comment names the bound.
var histories = []*regexp.Regexp{
	regexp.MustCompile(`engine\.\(\*recent\[.*?\]\)\.put`),  // minRecentEntries
	regexp.MustCompile(`certify\.\(\*announcements\)\.put`), // maxAnnouncements
	regexp.MustCompile(`nodestate\.\(\*Changes\)\.add`),     // keptChanges
	regexp.MustCompile(`wal\.\(\*retiredLog\)\.add`),        // maxRetired
	regexp.MustCompile(`wal\.\(\*tracker\)\.marked`),        // maxRetired
	regexp.MustCompile(`capture\.\(\*Capture\)\.decoded`),   // recentGIDs
	regexp.MustCompile(`engine\.\(\*gate\)\.limitHold`),     // openTimeout
}

// requireHistoriesExist looks for histories in the program of a running mtmd. After a renaming, a history would silently count as growth.
func requireHistoriesExist(t *testing.T, pid int) {
	t.Helper()
	command, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	require.NoError(t, err)
	path, _, _ := strings.Cut(string(command), "\x00")
	program, err := os.ReadFile(path)
	require.NoError(t, err)
	for _, history := range histories {
		require.True(t, history.Match(program), "mtmd has no function %s: correct histories", history)
	}
}

// innermost matches the first function in a record of a heap profile.
var innermost = regexp.MustCompile(`#\s+\S+\s+(.*)\+0x`)

// heapInUse estimates, from a heap profile in text form, the bytes that are not in histories, by the function that allocated them.
func heapInUse(t *testing.T, profile string) map[string]int64 {
	t.Helper()
	_, records, _ := strings.Cut(profile, "\n")
	byFunction, total := map[string]int64{}, int64(0)
	for record := range strings.SplitSeq(records, "\n\n") {
		var objects, bytes float64
		if _, err := fmt.Sscanf(record, "%f: %f", &objects, &bytes); err != nil || objects == 0 {
			continue
		}
		function := innermost.FindStringSubmatch(record)
		if function != nil && !slices.ContainsFunc(histories, func(h *regexp.Regexp) bool { return h.MatchString(record) }) {
			estimate := int64(bytes / (1 - math.Exp(-bytes/objects/sampledBytes)))
			byFunction[function[1]] += estimate
			total += estimate
		}
	}
	require.Greater(t, total, int64(1<<20), "the profile was not understood")
	return byFunction
}

func countFiles(t *testing.T, dir string) (files int64) {
	t.Helper()
	require.NoError(t, filepath.WalkDir(dir, func(_ string, _ fs.DirEntry, err error) error {
		files++
		return err
	}))
	return files
}

func readProfile(t *testing.T, address, name string) string {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, address+"/debug/pprof/"+name, http.NoBody)
	require.NoError(t, err)
	request.Close = true
	response, err := http.DefaultClient.Do(request)
	require.NoError(t, err)
	defer func() { require.NoError(t, response.Body.Close()) }()
	text, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	return string(text)
}

func numberAfter(t *testing.T, label, text string) int64 {
	t.Helper()
	found := regexp.MustCompile(regexp.QuoteMeta(label) + `\s*(\d+)`).FindStringSubmatch(text)
	require.NotNil(t, found, label)
	n, err := strconv.ParseInt(found[1], 10, 64)
	require.NoError(t, err)
	return n
}
