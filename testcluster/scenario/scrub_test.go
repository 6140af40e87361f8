package scenario

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/admin/overview"
	"mtm/internal/process/retry"
	"mtm/testcluster"
)

func scrubOf(t *testing.T, c *testcluster.Cluster) (s overview.Scrub) {
	t.Helper()
	require.NoError(t, json.Unmarshal([]byte(operate(t, c, "scrub", "--output", "json")), &s))
	return s
}

// scrubPass has the cluster make one more pass.
func scrubPass(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	operate(t, c, "scrub", "start")
	awaitScrub(t, c, "the end of a pass", func(s overview.Scrub) bool { return s.State == overview.ScrubIdle })
	require.Empty(t, scrubOf(t, c).Skipped)
}

func awaitScrub(t *testing.T, c *testcluster.Cluster, what string, ok func(overview.Scrub) bool) {
	t.Helper()
	await(t, c, what, func() error {
		_ = retry.Pause(t.Context(), 200*time.Millisecond) // each look starts a program, which takes the scrub's processor
		if s := scrubOf(t, c); !ok(s) {
			return fmt.Errorf("the scrub is %+v", s)
		}
		return nil
	})
}

func scrubIncidents(t *testing.T, c *testcluster.Cluster) (lines []string) {
	for line := range strings.Lines(operate(t, c, "events", "--kind", "incident")) {
		if strings.Contains(line, "the scrub has found") {
			lines = append(lines, line)
		}
	}
	return lines
}

// stallsTheScrub makes an index whose check takes a minute, and comes last.
var stallsTheScrub = []string{
	`CREATE FUNCTION slow(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$
		BEGIN PERFORM pg_sleep(60) WHERE current_setting('application_name') = 'mtm_scrub'; RETURN $1; END $$`,
	"CREATE TABLE zzz AS SELECT 1 AS id", "CREATE INDEX zzz_slow ON zzz (slow(id))",
}

const scrubStalls = "SELECT count(*)::text FROM pg_stat_activity WHERE application_name = 'mtm_scrub' AND wait_event = 'PgSleep'"

func TestTheScrubFindsWhatDiffers(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, AllDatabases: true})
	c.ExcuseIncidents("")
	home := c.Node(1).Connect()
	execAll(t, home, "CREATE DATABASE shop", "CREATE FUNCTION price() RETURNS int LANGUAGE sql AS 'SELECT 1'", "CREATE TABLE log (line text)",
		"INSERT INTO log VALUES ('a'), ('a')", "CREATE ROLE clerk")
	shop := c.In("shop")
	db := shop.Node(1).Connect()
	execAll(t, db, "CREATE TABLE orders (region text, id int, note text, PRIMARY KEY (region, id))", "CREATE INDEX by_note ON orders (note)",
		"INSERT INTO orders SELECT 'r''' || g % 3, g, g FROM generate_series(1, 9000) g", "ALTER TABLE orders OWNER TO clerk")
	require.Contains(t, operate(t, c, "status"), "scrub: idle; no full pass yet")
	operate(t, c, "scrub", "pace", "--percent", "100")
	scrubPass(t, c)
	require.Empty(t, scrubIncidents(t, c))
	require.WithinDuration(t, time.Now(), scrubOf(t, c).LastPass, time.Minute)
	for _, n := range c.Nodes() { // the driver tells the others after it has stored the end
		await(t, c, fmt.Sprint("the end of the pass on node ", n.ID), func() error {
			if page := statusPageOf(t, n); !strings.Contains(page, "the last full pass ended") {
				return fmt.Errorf("got %s", page)
			}
			return nil
		})
	}
	require.Regexp(t, `mtm_scrub_age_seconds \d{1,2}(\.\d+)?\n`, metricsOf(t, c.Node(3)))

	const ready = "UPDATE pg_index SET indisready = %t WHERE indexrelid = 'by_note'::regclass"
	second := writableDirectly(t, shop.Node(2))
	execSQL(t, second, fmt.Sprintf(ready, false))
	execSQL(t, db, "INSERT INTO orders VALUES ('x', 1, 'missing')")
	execSQL(t, second, fmt.Sprintf(ready, true))
	execSQL(t, writableDirectly(t, shop.Node(1)), "UPDATE orders SET note = 'secret' WHERE id = 8999")
	execSQL(t, writableDirectly(t, c.Node(3)), "UPDATE pg_proc SET prosrc = 'SELECT 2' WHERE proname = 'price'")

	operate(t, c, "scrub", "pace", "--every", "1s") // the schedule begins the pass
	awaitCheck(t, c, `node 1: the scrub has found.* nodes 2,3 outvote node 1 in rows of table public.orders in database "shop"`)
	operate(t, c, "scrub", "pause")
	status := operate(t, c, "status")
	require.Regexp(t, `node 2: the scrub has found.* index public.by_note in database "shop" does not agree with its table on node 2.*\n.*Run mtmctl repair\n`, status)
	require.Regexp(t, `node 3: the scrub has found.* nodes 1,2 outvote node 3 in the definition of function public.price\(\).*\n.*Run mtmctl repair\n`, status)
	require.NotContains(t, strings.Join(scrubIncidents(t, c), ""), "secret")

	execSQL(t, home, "CREATE OR REPLACE FUNCTION price() RETURNS int LANGUAGE sql AS 'SELECT 1'")
	operate(t, c, "repair", "--yes", "--settle", "200ms")
	awaitCheck(t, c, `^MTM OK`)

	db = shop.Node(1).Connect() // the quarantine has ended the last one
	execAll(t, db, stallsTheScrub...)
	require.NoError(t, db.Close(t.Context()))
	operate(t, c, "scrub", "start")
	awaitRows(t, c, c.Node(1).ConnectPg(), scrubStalls, "1")
	execSQL(t, home, "DROP DATABASE shop WITH (FORCE)")
}

func TestTheScrubTakesSmallStepsAndResumes(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	c.ExcuseIncidents("")
	db := c.Node(1).Connect()
	execAll(t, db, "CREATE TABLE wide (id int PRIMARY KEY, pad text) WITH (fillfactor = 10)", "CREATE UNIQUE INDEX by_pad ON wide (pad)",
		"INSERT INTO wide SELECT g, lpad(g::text, 200) FROM generate_series(1, 12000) g")
	require.Greater(t, one[int](t, db, "SELECT pg_relation_size('wide')"), 20<<20, "its indexes must be checked by pages")

	// The first row and the last get one key on node 3, whose index has an entry for each.
	third := writableDirectly(t, c.Node(3))
	execAll(t, third, "UPDATE pg_index SET indisunique = false WHERE indexrelid = 'by_pad'::regclass", "UPDATE wide SET pad = lpad('1', 200) WHERE id = 12000",
		"UPDATE pg_index SET indisunique = true WHERE indexrelid = 'by_pad'::regclass")
	holder := c.Node(2).Connect()
	execAll(t, holder, stallsTheScrub...)
	operate(t, c, "scrub", "pace", "--percent", "100")
	operate(t, c, "scrub", "start")
	awaitRows(t, c, c.Node(1).ConnectPg(), scrubStalls, "1")
	require.Len(t, scrubIncidents(t, c), 1)
	require.Contains(t, scrubIncidents(t, c)[0], "index public.by_pad does not agree with its table on node 3")

	execAll(t, holder, "SET lock_timeout = '5s'", "ALTER TABLE zzz ADD c int") // the scrub gives way
	operate(t, c, "scrub", "pause")
	awaitScrub(t, c, "the progress of the turn", func(s overview.Scrub) bool { return s.Done > 0 })
	execSQL(t, holder, "DROP TABLE zzz")
	c.Node(1).KillMtmd()
	c.Node(1).StartMtmd()
	c.WaitOnline()
	require.Equal(t, overview.ScrubPaused, scrubOf(t, c).State)
	scrubPass(t, c)
	found := scrubIncidents(t, c)
	require.Len(t, found, 2, "the pass went on behind the index")
	require.Contains(t, found[1], "nodes 1,2 outvote node 3 in rows of table public.wide")

	// The table is too large to be rewritten, and its index cannot be built before the duplicate is gone.
	file := one[int](t, third, "SELECT pg_relation_filenode('wide')::int8")
	require.Contains(t, operate(t, c, "repair", "--yes", "--settle", "200ms"), "node 3, table public.wide: 0 inserted, 1 updated, 0 deleted, rebuilt")
	require.Equal(t, file, one[int](t, third, "SELECT pg_relation_filenode('wide')::int8"))
	require.Equal(t, 2, one[int](t, third, "SELECT count(*) FROM pg_index WHERE indrelid = 'wide'::regclass"))
}

func TestAPanicEndsOnlyTheScrub(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	for id, at := range map[int]string{1: "panic-scrub:2", 2: "panic-scrub"} {
		c.Node(id).StopMtmd()
		c.Node(id).StartMtmd("MTM_FAIL_AT=" + at)
		c.WaitOnline()
	}
	// Node 1 drives. Its first turn fails on the panic in node 2's handler, and its second on its own.
	operate(t, c, "scrub", "start")
	awaitCheck(t, c, `node 1: an internal error has ended the scrub; commits go on`)
	logOf := func(id int) string {
		log, err := os.ReadFile(c.Node(id).Info().MtmdLog)
		require.NoError(t, err)
		return string(log)
	}
	require.Regexp(t, `a panic has ended a background job.*fail point panic-scrub.*scrub.\(\*Scrubber\).serve`, logOf(1))
	require.Regexp(t, `a panic has ended a call.*OpenScrubSession`, logOf(2))
	execSQL(t, c.Node(1).Connect(), "CREATE TABLE later AS SELECT 'committed' AS word")
	requireOnAll(t, c, "committed", "SELECT word FROM later")
}
