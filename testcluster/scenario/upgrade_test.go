package scenario

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/releases"
	"mtm/sql/schema"
	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

// This file has the workload and the checks that the tests of upgrades share.

// upgrade is a cluster on its way from a release to this tree.
type upgrade struct {
	t        *testing.T
	c        *testcluster.Cluster
	load     *load
	release  releases.Release
	released string // the directory of its programs
	mtmd     string // of this tree
	upgraded map[int]bool
	schemas  []string // that write has made

	hasArchive bool   // see addArchive
	writers    string // since then, a digit for the node of each write
}

func startRelease(t *testing.T, release releases.Release) *upgrade {
	mtmd, err := devcluster.BuildMtmd(t.Context())
	require.NoError(t, err)
	released, err := testcluster.BuildRelease(t.Context(), release.Commit)
	require.NoError(t, err)
	c := testcluster.Start(t, testcluster.Options{Mtmd: filepath.Join(released, "mtmd"), NoInit: true, NoProxy: true})
	u := &upgrade{t: t, c: c, release: release, released: released, mtmd: mtmd, upgraded: map[int]bool{}}
	u.runReleasedMtmctl("init-cluster", "--cluster", c.Dev().Name())
	c.WaitOnline()
	u.load = newLoad(t, c, 1)
	u.load.bursts = true
	return u
}

func (u *upgrade) runReleasedMtmctl(args ...string) {
	u.t.Helper()
	out, err := exec.CommandContext(u.t.Context(), filepath.Join(u.released, "mtmctl"), append(args, "--dev", u.c.Dev().Dir())...).CombinedOutput()
	require.NoError(u.t, err, "%s", out)
}

// startUpgraded starts stopped nodes with the mtmd of this tree.
func (u *upgrade) startUpgraded(nodes ...int) {
	for _, id := range nodes {
		u.upgraded[id] = true
	}
	u.start(u.mtmd, nodes...)
	for _, id := range nodes {
		u.awaitLog(id, "upgraded schema mtm")
	}
}

// start returns when the whole cluster is online, and each node has committed for the load.
func (u *upgrade) start(mtmd string, nodes ...int) {
	require.NoError(u.t, u.c.Dev().UseMtmd(u.t.Context(), mtmd))
	for _, id := range nodes {
		u.c.Node(id).StartMtmd()
	}
	whole(u.t, u.c)
	for _, n := range u.c.Nodes() {
		require.Equal(u.t, !u.upgraded[n.ID], strings.Contains(string(n.Status().Raw), `"version":"`+u.release.Commit+`"`), "node %d", n.ID)
	}
	u.load.awaitProgress(u.t, u.c, 2)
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

// releasedState is what an old cluster keeps in schema mtm and in its journals.
var releasedState = []string{
	"CREATE TABLE keyless (a int); INSERT INTO keyless VALUES (1), (1)",
	"CREATE TABLE cache (a int); SELECT mtm.make_table_local('cache')",
	"SET mtm.sequence_mode = monotonic", "CREATE TABLE rising (id serial PRIMARY KEY)",
	"SET mtm.sequence_mode = block", "CREATE TABLE dense (id serial PRIMARY KEY)", "RESET mtm.sequence_mode",
	"INSERT INTO rising DEFAULT VALUES", "INSERT INTO dense DEFAULT VALUES",
	"CREATE TABLE pending (a int PRIMARY KEY)",
	`CREATE ROLE keeper; CREATE FUNCTION is_even(a int) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN a % 2 = 0; END';
		CREATE TABLE kept (a int CHECK (is_even(a))); ALTER FUNCTION is_even OWNER TO keeper; ALTER TABLE kept OWNER TO keeper`,
	"INSERT INTO kept VALUES (2)", // peers apply it with the rights of keeper
	"BEGIN", "INSERT INTO pending VALUES (1)", "PREPARE TRANSACTION 'before the upgrade'",
}

func (u *upgrade) requireReleasedState() {
	for _, n := range u.c.Nodes() {
		execAll(u.t, n.Connect(), "INSERT INTO cache VALUES (1)", "UPDATE keyless SET a = a + 1", "UPDATE kept SET a = a + 2",
			"INSERT INTO rising DEFAULT VALUES", "INSERT INTO dense DEFAULT VALUES")
	}
	for _, n := range u.c.Nodes() {
		require.Equal(u.t, "1 8 8 4 4 1", one[string](u.t, n.Connect(), `SELECT concat_ws(' ', (SELECT count(*) FROM cache), (SELECT sum(a) FROM keyless),
			(SELECT a FROM kept), (SELECT count(*) FROM rising), (SELECT count(*) FROM dense), (SELECT count(*) FROM pending))`), "node %d", n.ID)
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

// laterWrites are what the origins of early releases got wrong.
var laterWrites = []string{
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
		if u.upgraded[id] || u.release.AtLeast("0.7.0") {
			statements = slices.Concat(statements, laterWrites)
		}
		db := u.c.Node(id).Connect()
		for _, sql := range statements {
			execSQL(u.t, db, strings.ReplaceAll(sql, "#", name))
		}
		if u.hasArchive {
			execVisiting(u.t, u.c.Node(id), fmt.Sprintf("SELECT lo_put(7, %d, '%d')", len(u.writers), id))
			execVisiting(u.t, u.c.In("archive").Node(id), fmt.Sprintf("INSERT INTO writers (node) VALUES (%d)", id))
			u.writers += strconv.Itoa(id)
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
	if u.hasArchive {
		requireContent(u.t, u.c, 7, []byte(u.writers))
		requireOnAll(u.t, u.c.In("archive"), u.writers, "SELECT string_agg(node::text, '' ORDER BY id) FROM writers")
	}
}

// addArchive makes write also change a large object, and insert into another database, whose ids ascend.
func (u *upgrade) addArchive() {
	execAll(u.t, u.c.Node(1).Connect(), "CREATE DATABASE archive", "SELECT lo_create(7)")
	u.runReleasedMtmctl("databases", "add", "archive")
	execVisiting(u.t, u.c.In("archive").Node(1), "CREATE TABLE writers (id serial PRIMARY KEY, node int)")
	u.hasArchive = true
}

// requireUpgraded checks a cluster whose nodes all run this tree, and whose load has finished.
func (u *upgrade) requireUpgraded() {
	u.requireSchemas()
	u.requireNothingLost()
	requireClusterLocks(u.t, u.c, true)
	u.load.check(u.t, u.c)
	u.requireReleasedState()
	u.requireSequenceMode(u.release.SequenceModes()[0])
	u.addDatabase()
	requireVerified(u.t, u.c)
}

// requireSchemas checks that each node has the schema of the mtmd that it runs.
func (u *upgrade) requireSchemas() {
	for _, n := range u.c.Nodes() {
		want := u.release.Schema
		if u.upgraded[n.ID] {
			want = schema.SchemaVersion
		}
		require.Equal(u.t, want, one[int](u.t, n.ConnectPg(), "SELECT version FROM mtm.version"), "node %d", n.ID)
	}
}

// requireSequenceMode checks that an upgraded cluster keeps its mode of new sequences, and that no client can change that setting.
func (u *upgrade) requireSequenceMode(mode string) {
	db := u.c.Node(1).Connect()
	execSQL(u.t, db, "CREATE SEQUENCE after_the_upgrade")
	require.Equal(u.t, mode, one[string](u.t, db, "SELECT mode FROM mtm.sequences WHERE seqid = 'after_the_upgrade'::regclass"))
	if mode == "ascending" {
		require.Equal(u.t, "1 2", one[string](u.t, db, "SELECT nextval('after_the_upgrade') || ' ' || nextval('after_the_upgrade')"))
	}
	const guard = "SELECT (tgqual IS NULL)::text FROM pg_trigger WHERE tgrelid = 'mtm.cluster_settings'::regclass AND tgname = 'guard'"
	requireOnAll(u.t, u.c, "true", guard)
}

// addDatabase replicates one that node 2 has had to itself.
func (u *upgrade) addDatabase() {
	reports := u.c.In("reports")
	execSQL(u.t, u.c.Node(2).Connect(), "CREATE DATABASE reports")
	execVisiting(u.t, reports.Node(2), "CREATE TABLE months (id serial PRIMARY KEY)", "INSERT INTO months DEFAULT VALUES")
	operate(u.t, u.c, "databases", "add", "reports")
	execVisiting(u.t, reports.Node(3), "INSERT INTO months DEFAULT VALUES")
	requireOnAll(u.t, reports, "2", "SELECT count(*)::text FROM months")
}
