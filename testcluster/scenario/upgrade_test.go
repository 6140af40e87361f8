package scenario

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/sql/schema"
	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

// release060 is the commit of release 0.6.0.
const release060 = "ab541586"

// releasedSchema is the version of the SQL schema that each release installs.
var releasedSchema = map[string]int{
	testcluster.FirstRelease: 3, testcluster.Release020: 6, testcluster.Release030: 7, testcluster.Release040: 8, testcluster.Release050: 8,
	release060: 8,
}

// upgrade is a cluster on its way from a release to this tree.
type upgrade struct {
	t        *testing.T
	c        *testcluster.Cluster
	load     *load
	release  string // its commit
	mtmd     string // of this tree
	upgraded map[int]bool
	schemas  []string // that write has made

	alsoWrite func(*testcluster.Node) // what write adds for this release, if anything
}

// TestUpgradeFromFirstRelease: a cluster that release 0.1.0 made is upgraded node by node while clients write. Old and new
// nodes commit each other's transactions, and catch up from each other.
func TestUpgradeFromFirstRelease(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	u := startRelease(t, testcluster.FirstRelease)
	c := u.c
	execAll(t, c.Node(1).Connect(), releasedState...)
	execSQL(t, c.Node(1).Connect(), "CREATE TABLE mtm.orders (id serial PRIMARY KEY, node int)")
	for _, n := range c.Nodes() {
		execSQL(t, n.Connect(), "INSERT INTO mtm.orders VALUES ($1, $1)", n.ID)
	}
	u.load.start(t)
	u.write(1)

	c.Node(1).StopMtmd()
	u.write(2)
	u.startUpgraded(1) // catches up from old nodes
	u.write(1, 3)
	u.requireNothingLost()
	u.requireMisplaced("1") // the old nodes cannot tell
	u.requireNoClusterLocksYet()
	u.load.start(t)

	c.Node(2).KillMtmd() // the new mtmd ends what the old one left undecided
	u.write(1)
	u.startUpgraded(2)

	c.Node(3).StopMtmd()
	u.write(2)
	u.restartReleased(3) // catches up from new nodes
	u.write(3)
	u.requireNothingLost()

	c.Node(3).StopMtmd()
	u.startUpgraded(3)
	u.write(3)
	execSQL(t, c.Node(3).Connect(), "COMMIT PREPARED 'before the upgrade'")
	u.requireNothingLost()
	u.requireMisplaced("1, 2, 3")
	u.moveMisplaced()
	u.turnOnClusterLocks()
	u.load.check(t, c)
	u.requireReleasedState()
	u.addDatabase()
	out, code := mtmctl(t, "verify", "--dev", c.Dev().Dir(), "--quiet")
	require.Zero(t, code, out)
}

func startRelease(t *testing.T, release string) *upgrade {
	mtmd, err := devcluster.BuildMtmd(t.Context())
	require.NoError(t, err)
	c := testcluster.Start(t, testcluster.Options{Mtmd: released(t, release, "mtmd"), NoInit: true, NoProxy: true})
	runReleasedMtmctl(t, release, "init-cluster", "--dev", c.Dev().Dir(), "--cluster", c.Dev().Name())
	c.WaitOnline()
	l := newLoad(t, c, 1)
	l.bursts = true
	return &upgrade{t: t, c: c, load: l, release: release, mtmd: mtmd, upgraded: map[int]bool{}}
}

func released(t *testing.T, release, program string) string {
	dir, err := testcluster.BuildRelease(t.Context(), release)
	require.NoError(t, err)
	return filepath.Join(dir, program)
}

func runReleasedMtmctl(t *testing.T, release string, args ...string) {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), released(t, release, "mtmctl"), args...).CombinedOutput()
	require.NoError(t, err, "%s", out)
}

func (u *upgrade) startUpgraded(id int) {
	u.upgraded[id] = true
	u.start(id, u.mtmd)
	if releasedSchema[u.release] != schema.SchemaVersion {
		u.awaitLog(id, "upgraded schema mtm")
	}
}

func (u *upgrade) awaitLog(id int, text string) {
	await(u.t, u.c, fmt.Sprintf("%q in the log of node %d", text, id), func() error {
		log, err := os.ReadFile(u.c.Node(id).Info().MtmdLog)
		if err == nil && !strings.Contains(string(log), text) {
			return errors.New("it is not there")
		}
		return err
	})
}

func (u *upgrade) restartReleased(id int) { u.start(id, released(u.t, u.release, "mtmd")) }

func (u *upgrade) start(id int, mtmd string) {
	require.NoError(u.t, u.c.Dev().UseMtmd(u.t.Context(), mtmd))
	u.c.Node(id).StartMtmd()
	whole(u.t, u.c)
	require.Equal(u.t, !u.upgraded[id], strings.Contains(string(u.c.Node(id).Status().Raw), `"`+u.release+`"`))
	u.load.awaitProgress(u.t, u.c, 2)
}

// releasedState is what an old cluster keeps in schema mtm and in its journals.
var releasedState = []string{
	"CREATE TABLE keyless (a int); INSERT INTO keyless VALUES (1), (1)",
	"CREATE TABLE cache (a int); SELECT mtm.make_table_local('cache')",
	"SET mtm.sequence_mode = monotonic", "CREATE TABLE rising (id serial PRIMARY KEY)",
	"SET mtm.sequence_mode = block", "CREATE TABLE dense (id serial PRIMARY KEY)", "RESET mtm.sequence_mode",
	"INSERT INTO rising DEFAULT VALUES", "INSERT INTO dense DEFAULT VALUES",
	"CREATE TABLE pending (a int PRIMARY KEY)",
	"BEGIN", "INSERT INTO pending VALUES (1)", "PREPARE TRANSACTION 'before the upgrade'",
}

func (u *upgrade) requireReleasedState() {
	for _, n := range u.c.Nodes() {
		execAll(u.t, n.Connect(), "INSERT INTO cache VALUES (1)", "UPDATE keyless SET a = a + 1", "INSERT INTO rising DEFAULT VALUES", "INSERT INTO dense DEFAULT VALUES")
	}
	for _, n := range u.c.Nodes() {
		require.Equal(u.t, "1 8 4 4 1", one[string](u.t, n.Connect(), `SELECT concat_ws(' ', (SELECT count(*) FROM cache), (SELECT sum(a) FROM keyless),
			(SELECT count(*) FROM rising), (SELECT count(*) FROM dense), (SELECT count(*) FROM pending))`), "node %d", n.ID)
	}
}

// requireMisplaced: verify and the log name the user's table in schema mtm, and nothing of mtm's own.
func (u *upgrade) requireMisplaced(nodes string) {
	u.load.finish()
	out, code := mtmctl(u.t, "verify", "--dev", u.c.Dev().Dir(), "--quiet", "--settle", "200ms")
	require.Equal(u.t, 5, code, out)
	lines := strings.Split(strings.TrimSpace(out), "\n")
	require.Equal(u.t, "user object in schema mtm, not replicated: table mtm.orders (on nodes "+nodes+")", lines[0], out)
	require.Len(u.t, lines, 4, out) // with the advice, the summary and the error
	u.awaitLog(1, "user objects in schema mtm are not replicated or dumped: table mtm.orders. ")
}

// moveMisplaced runs the manual's recipe, with each "-h dbN -p 5433 -U mtm shop" replaced by the address of that node.
func (u *upgrade) moveMisplaced() {
	manual, err := os.ReadFile("../../docs/upgrade.md")
	require.NoError(u.t, err)
	recipe := regexp.MustCompile("(?s)## User objects in schema mtm.*?```sh\n(.*?)```").FindSubmatch(manual)
	require.NotNil(u.t, recipe)
	cmd := exec.CommandContext(u.t.Context(), "bash", "-ec", `psql() { command "$PSQL" -X -d "${!2}" "${@:8}"; }; `+string(recipe[1]))
	cmd.Dir, cmd.Env = u.t.TempDir(), append(os.Environ(), "PSQL="+testcluster.Program(u.c.Node(1).Info().PgBin, "psql"))
	for _, n := range u.c.Nodes() {
		cmd.Env = append(cmd.Env, fmt.Sprintf("db%d=%s", n.ID, n.URL()))
	}
	out, err := cmd.CombinedOutput()
	require.NoError(u.t, err, "%s", out)
	for _, n := range u.c.Nodes() {
		execSQL(u.t, n.Connect(), "INSERT INTO public.orders (node) VALUES ($1)", n.ID+3)
	}
	for _, n := range u.c.Nodes() {
		require.Equal(u.t, []int{1, 2, 3, 4, 5, 6}, one[[]int](u.t, n.Connect(), "SELECT array_agg(node ORDER BY node) FROM public.orders"))
	}
}

// upgradeWrites has a transaction of each kind that travels differently; # is a new schema. Those of 6,000 rows are streamed.
var upgradeWrites = []string{
	"CREATE SCHEMA #; CREATE TABLE #.t (id serial PRIMARY KEY, v text); CREATE ROLE #; GRANT SELECT ON #.t TO #",
	"INSERT INTO #.t (v) SELECT md5(i::text) FROM generate_series(1, 6000) i",
	`BEGIN; CREATE TABLE #.u (id int PRIMARY KEY, x xml); INSERT INTO #.u SELECT i, '<a/>' FROM generate_series(1, 6000) i;
		SAVEPOINT s; DELETE FROM #.u WHERE id < 100; ROLLBACK TO s; ALTER TABLE #.u ADD n int DEFAULT 1; UPDATE #.u SET n = 2 WHERE id = 1; COMMIT`,
	"CREATE TABLE #.copied AS SELECT i, random() FROM generate_series(1, 10) i",
	"ALTER TABLE #.copied ADD r float8 DEFAULT random()",
	"DO $$ BEGIN EXECUTE 'CREATE INDEX ON #.t (v)'; ALTER ROLE # CONNECTION LIMIT 3; PERFORM setval('#.t_id_seq', 1000000); END $$",
	"CREATE MATERIALIZED VIEW #.total AS SELECT count(*) AS n FROM #.t",
	"BEGIN; CREATE TEMP TABLE scratch (a int) ON COMMIT DROP; DELETE FROM #.u WHERE id = 2; NOTIFY #; COMMIT",
	"BEGIN; SELECT pg_logical_emit_message(true, 'outbox', 'event'); DELETE FROM #.u WHERE id = 3; COMMIT",
	"CREATE TABLE #.gone (a int); INSERT INTO #.gone VALUES (1); TRUNCATE #.gone; ALTER TABLE #.gone RENAME TO emptied",
}

// upgradedWrites are what only a new origin gets right. Old peers must follow it.
var upgradedWrites = []string{
	`BEGIN; SAVEPOINT s; DROP TABLE #.emptied; INSERT INTO #.t (v) SELECT md5(i::text) FROM generate_series(1, 6000) i; ROLLBACK TO s;
		UPDATE #.u SET n = n WHERE id = 1; COMMIT`,
	"CREATE UNIQUE INDEX CONCURRENTLY ON #.copied (i)", "CREATE INDEX CONCURRENTLY brief ON #.copied (r)", "DROP INDEX CONCURRENTLY #.brief",
}

// write runs them through each of the nodes.
func (u *upgrade) write(nodes ...int) {
	for _, id := range nodes {
		name := fmt.Sprintf("by%d_%d", id, len(u.schemas))
		u.schemas = append(u.schemas, name)
		statements := upgradeWrites
		if u.upgraded[id] {
			statements = append(statements[:len(statements):len(statements)], upgradedWrites...)
		}
		db := u.c.Node(id).Connect()
		for _, sql := range statements {
			execSQL(u.t, db, strings.ReplaceAll(sql, "#", name))
		}
		if u.alsoWrite != nil {
			u.alsoWrite(u.c.Node(id))
		}
	}
}

func (u *upgrade) requireNothingLost() {
	const summary = `SELECT concat_ws(' ', (SELECT count(*) FROM #.t), (SELECT sum(n) FROM #.u), (SELECT count(r) FROM #.copied), (SELECT n FROM #.total),
		(SELECT count(*) FROM #.emptied), (SELECT rolconnlimit FROM pg_roles WHERE rolname = '#'), to_regclass('#.t_v_idx') IS NOT NULL)`
	for _, n := range u.c.Nodes() {
		db := n.Connect()
		for _, name := range u.schemas {
			require.Equal(u.t, "6000 5999 10 6000 0 3 t", one[string](u.t, db, strings.ReplaceAll(summary, "#", name)), "schema %s on node %d", name, n.ID)
		}
	}
}
