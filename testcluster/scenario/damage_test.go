package scenario

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/admin"
	"mtm/admin/overview"
	"mtm/internal/network/cert"
	"mtm/sql/schema"
	"mtm/testcluster"
)

const damageTable = `DROP TABLE IF EXISTS t; CREATE TABLE t (id int PRIMARY KEY, owner int, note text); CREATE INDEX ON t (owner);
	INSERT INTO t SELECT g, g % 20, repeat('x', 300) FROM generate_series(1, 200) g`

// repairing runs mtmctl with args, which must end with code.
func repairing(t *testing.T, c *testcluster.Cluster, code int, args ...string) string {
	t.Helper()
	out, got := mtmctl(t, append(args, "--dev", c.Dev().Dir(), "--yes", "--quiet", "--settle", "100ms")...)
	require.Equal(t, code, got, out)
	return out
}

func runAsShop(t *testing.T, n *testcluster.Node, sql string) {
	t.Helper()
	require.NoError(t, (&damageWorld{t: t}).exec(n.URL(), sql))
}

func runDamageSteps(t *testing.T, o testcluster.Options, steps ...func(*testing.T, *testcluster.Cluster)) {
	o.NoProxy, o.Settings = true, []string{"autovacuum=off"}
	c := testcluster.Start(t, o)
	c.ExcuseIncidents("")
	execSQL(t, c.Node(1).Connect(), "CREATE ROLE shop LOGIN IN ROLE mtm_admin; GRANT CREATE ON SCHEMA public TO shop")
	if o.Route != schema.RouteLeader { // the steps read and write on damaged nodes, and an operator's session is never routed
		c = c.AsOperator()
	}
	operate(t, c, "scrub", "pace", "--percent", "100")
	for i, step := range steps {
		passed := t.Run(fmt.Sprint(i+1), func(t *testing.T) {
			runAsShop(t, c.For(t).Node(1), damageTable)
			step(t, c.For(t))
			awaitScrub(t, c.For(t), "the end of a pass", func(s overview.Scrub) bool { return s.State == overview.ScrubIdle })
			awaitCheck(t, c.For(t), "^MTM OK")
		})
		require.True(t, passed)
	}
}

func TestDamageIsRepairedByTheMajority(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	runDamageSteps(t, testcluster.Options{}, eachNodeIsWrong, twoNodesLoseTheSamePage, toastIsLost, aStuckNodeIsCopied, xmlIsRepairedAndCopied)
}

func TestDamagedMajorityDestroysNothing(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	runDamageSteps(t, testcluster.Options{}, eachNodeHasItsOwnKey, twoNodesLoseAViewsPage, theRowsCannotBePutBack)
}

func TestDamageInIndexes(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	runDamageSteps(t, testcluster.Options{}, theVisibilityMapLies, staleOnAllNodes, otherIndexesLosePages, anIndexFailsOnlyWrites)
}

func TestDamageDoesNotSpread(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	runDamageSteps(t, testcluster.Options{Route: schema.RouteLeader}, theLeaderIsQuarantined)
}

func eachNodeIsWrong(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, writableDirectly(t, c.Node(1)), "DELETE FROM t WHERE id > 150; UPDATE t SET owner = -1 WHERE id = 9")
	execSQL(t, writableDirectly(t, c.Node(2)), `INSERT INTO t VALUES (0, NULL, E'a\tb'); UPDATE t SET owner = -2 WHERE id = 9`)
	execSQL(t, writableDirectly(t, c.Node(3)), "UPDATE t SET owner = 0 WHERE id = 7")
	require.Contains(t, repairing(t, c, 4, "verify", "--repair-from", "1"), "table public.t. Run mtmctl repair, or add --force")
	require.Contains(t, repairing(t, c, 4, "verify", "--repair-from", "3", "--max-rows", "1"), "table public.t")
	require.Contains(t, repairing(t, c, 5, "repair", "--dry-run"), "node 1, table public.t: 50 to insert, 0 to update, 0 to delete")

	require.Contains(t, repairing(t, c, 5, "repair"), "not repaired: table public.t: no majority of undamaged nodes agrees on 1 row\n")
	requireOnAll(t, c, "200 7", "SELECT concat(count(*), ' ', min(owner) FILTER (WHERE id = 7)) FROM t")
	require.Equal(t, "-2", c.Node(2).Psql("SELECT owner FROM t WHERE id = 9"))
	require.Equal(t, "0\t\\N\ta\\tb\n", replacedOn(t, c.Node(2)))

	repairing(t, c, 0, "repair", "--trust", "3")
	requireOnAll(t, c, "9", "SELECT owner::text FROM t WHERE id = 9")

	execSQL(t, writableDirectly(t, c.Node(3)), "INSERT INTO t VALUES (-1, 5, 'stray')")
	require.NoError(t, os.RemoveAll(filepath.Join(dataDir(c.Node(3)), "replaced")))
	require.Contains(t, repairing(t, c, 0, "verify", "--repair-from", "1"), "node 3, table public.t: 0 inserted, 0 updated, 1 deleted")
	require.Equal(t, "-1\t5\tstray\n", replacedOn(t, c.Node(3)))
}

// replacedOn reads the one file of rows that a repair has saved on a node.
func replacedOn(t *testing.T, n *testcluster.Node) string {
	t.Helper()
	saved, err := filepath.Glob(filepath.Join(dataDir(n), "replaced", "*"))
	require.NoError(t, err)
	require.Len(t, saved, 1)
	text, err := os.ReadFile(saved[0])
	require.NoError(t, err)
	return string(text)
}

func twoNodesLoseTheSamePage(t *testing.T, c *testcluster.Cluster) {
	damagePage(t, c, 1, zeroed, "t", "t", 3)
	damagePage(t, c, 3, zeroed, "t", "t", 3)
	require.Contains(t, repairing(t, c, 5, "repair"), "agrees on 2") // only the blank pages tell
	damagePage(t, c, 1, garbled, "t", "t", 5)
	damagePage(t, c, 3, garbled, "t", "t", 5)
	aFixedWinnerMustReadAllRows(t, c)
	for range 2 { // the first attempt must leave the evidence
		require.Contains(t, repairing(t, c, 5, "repair"), "Only node 2 shows no damage there. Run mtmctl repair --trust 2\n")
	}
	require.Contains(t, repairing(t, c, 5, "repair", "--skip", "2"), "another may have the only copy")
	repairing(t, c, 0, "repair", "--trust", "2")
	runAsShop(t, c.Node(3), "INSERT INTO t SELECT g, 99 FROM generate_series(201, 900) g; SET enable_seqscan = off; DELETE FROM t WHERE owner = 15")
	requireOnAll(t, c, "890", "SELECT count(*)::text FROM t")
}

// aFixedWinnerMustReadAllRows: node 1 has a page that it cannot read, and node 2 the only copy of those rows.
func aFixedWinnerMustReadAllRows(t *testing.T, c *testcluster.Cluster) {
	node2, err := admin.Dial(c.Node(2).Info().Peer, 2, cert.In(c.Dev().Info(t.Context()).CertDir, cert.AdminName))
	require.NoError(t, err)
	defer func() { require.NoError(t, node2.Close()) }()
	_, err = node2.RepairTable(t.Context(), admin.RepairRequest{Source: 1, Table: "public.t"}, func(admin.RepairedRows) {})
	require.ErrorContains(t, err, "on node 1: ")
	require.Equal(t, "200", c.Node(2).Psql("SELECT count(*) FROM t"))
}

func eachNodeHasItsOwnKey(t *testing.T, c *testcluster.Cluster) {
	for _, n := range c.Nodes() {
		execSQL(t, writableDirectly(t, n), fmt.Sprintf("UPDATE t SET id = %d WHERE id = 9", -n.ID))
	}
	require.Contains(t, repairing(t, c, 5, "repair"), "agrees on 3 rows")
	repairing(t, c, 0, "repair", "--trust", "2")
	requireOnAll(t, c, "200 -2", "SELECT concat(count(*), ' ', min(id)) FROM t")
}

func twoNodesLoseAViewsPage(t *testing.T, c *testcluster.Cluster) {
	runAsShop(t, c.Node(1), "CREATE MATERIALIZED VIEW v AS SELECT id, note FROM t")
	damagePage(t, c, 1, zeroed, "v", "v", 3)
	damagePage(t, c, 3, zeroed, "v", "v", 3)
	require.Contains(t, repairing(t, c, 5, "repair"), "Run REFRESH MATERIALIZED VIEW")
	require.Equal(t, "200", c.Node(2).Psql("SELECT count(*) FROM v"))
	runAsShop(t, c.Node(2), "REFRESH MATERIALIZED VIEW v")
	repairing(t, c, 0, "repair")
	requireOnAll(t, c, "200", "SELECT count(*)::text FROM v")
	runAsShop(t, c.Node(2), "DROP MATERIALIZED VIEW v")
}

// theRowsCannotBePutBack: once rebuilt, nodes 1 and 3 show no damage, and still lack the rows.
func theRowsCannotBePutBack(t *testing.T, c *testcluster.Cluster) {
	runAsShop(t, c.Node(1), `CREATE TABLE refused (id int); SELECT mtm.make_table_local('refused');
		CREATE FUNCTION guard(int) RETURNS int IMMUTABLE LANGUAGE sql
		AS 'SELECT $1 / (1 - count(*)::int) FROM public.refused WHERE id = $1'; CREATE INDEX ON t (guard(id))`)
	lost := c.Node(1).Psql("SELECT id FROM t WHERE ctid = '(5,1)'")
	for _, id := range []int{1, 3} {
		damagePage(t, c, id, garbled, "t", "t", 5)
		runAsShop(t, c.Node(id), "INSERT INTO refused VALUES ("+lost+")")
	}
	require.Contains(t, repairing(t, c, 0, "repair", "--trust", "2", "--discard-local-data"), "node 1 has a fresh copy\nnode 3 has a fresh copy")
	requireOnAll(t, c, "200", "SELECT count(*)::text FROM t")
}

func toastIsLost(t *testing.T, c *testcluster.Cluster) {
	runAsShop(t, c.Node(1), "ALTER TABLE t ALTER note SET STORAGE EXTERNAL; UPDATE t SET note = repeat(md5(id::text), 200) WHERE id % 10 = 0")
	damagePage(t, c, 2, zeroed, "t", "t toast", 4)
	damagePage(t, c, 3, garbled, "t", "t_pkey", 0)
	out := repairing(t, c, 0, "repair")
	require.Regexp(t, `node 2, table public.t: [12] inserted, 0 updated, 0 deleted, rebuilt\nnode 3, table public.t: 0 inserted`, out, "the rows beside them stay")
	require.NotContains(t, out, "fresh copy")
}

func aStuckNodeIsCopied(t *testing.T, c *testcluster.Cluster) {
	damagePage(t, c, 3, zeroed, "t", "t", 0)
	runAsShop(t, c.Node(1), "UPDATE t SET owner = 77 WHERE id = 1")
	require.Contains(t, repairing(t, c, 0, "repair"), "node 3 has a fresh copy")
	requireOnAll(t, c, "200 77", "SELECT concat(count(*), ' ', max(owner)) FROM t")
}

func staleOnAllNodes(t *testing.T, c *testcluster.Cluster) {
	runAsShop(t, c.Node(1), `CREATE TABLE rate AS SELECT 2 AS n; CREATE FUNCTION times(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1 * n FROM public.rate';
		CREATE INDEX stale ON t (times(id))`)
	runAsShop(t, c.Node(1), "UPDATE rate SET n = 3")
	earlier := scrubIncidents(t, c)
	operate(t, c, "scrub", "start")
	awaitCheck(t, c, "^MTM WARNING.*public.stale, which has the same fault on all nodes")
	require.Equal(t, earlier, scrubIncidents(t, c))
	repairing(t, c, 0, "repair")
}

func otherIndexesLosePages(t *testing.T, c *testcluster.Cluster) {
	runAsShop(t, c.Node(1), "ALTER TABLE t ADD tags int[]; UPDATE t SET tags = ARRAY(SELECT generate_series(id * 20, id * 20 + 19)); CREATE INDEX tagged ON t USING gin (tags)")
	damagePage(t, c, 1, zeroed, "t", "tagged", 3)
	operate(t, c, "scrub", "start")
	awaitCheck(t, c, "^MTM WARNING.*public.tagged, which has blank pages on node 1")
	require.Contains(t, repairing(t, c, 0, "repair"), "node 1, table public.t: 0 inserted, 0 updated, 0 deleted, rebuilt")
	damagePage(t, c, 2, garbled, "t", "tagged", 3)
	operate(t, c, "scrub", "start")
	awaitCheck(t, c, "^MTM CRITICAL.*index public.tagged does not agree with its table on node 2")
	repairing(t, c, 0, "repair")
	damagePage(t, c, 3, truncated, "t", "t toast index", 0)
	require.Contains(t, repairing(t, c, 0, "repair"), "node 3, table public.t: 0 inserted, 0 updated, 0 deleted, rebuilt")
}

// anIndexFailsOnlyWrites: a B-tree's root has lost its last links. A read finds those pages through their neighbours, but they cannot be split.
func anIndexFailsOnlyWrites(t *testing.T, c *testcluster.Cluster) {
	const fill, root = "INSERT INTO t SELECT generate_series(%d * 1000 + 1, %[1]d * 1000 + 1000)", 3
	runAsShop(t, c.Node(1), fmt.Sprintf(fill, 1))
	path := filesOf(t, c.Node(2), "t")["t_pkey"]
	old, err := os.ReadFile(path)
	require.NoError(t, err)
	runAsShop(t, c.Node(1), fmt.Sprintf(fill, 2))
	whileStopped(t, c, 2, func() { rolledBack.apply(t, nil, path, root, old) })
	require.Equal(t, "XX002", sqlState((&damageWorld{t: t}).exec(c.Node(2).URL(), fmt.Sprintf(fill, 3))))
	awaitCheck(t, c, "^MTM CRITICAL.*node 2: a client's statement has found.*table public.t has a corrupt index")
	require.Contains(t, repairing(t, c, 0, "repair"), "node 2, table public.t: 0 inserted, 0 updated, 0 deleted, rebuilt")
	runAsShop(t, c.Node(2), fmt.Sprintf(fill, 3))
}

func theVisibilityMapLies(t *testing.T, c *testcluster.Cluster) {
	execAll(t, c.Node(2).ConnectPg(), "VACUUM t")
	path := filesOf(t, c.Node(2), "t")["t_vm"]
	old, err := os.ReadFile(path)
	require.NoError(t, err)
	runAsShop(t, c.Node(1), "DELETE FROM t WHERE id % 50 = 0")
	whileStopped(t, c, 2, func() { rolledBack.apply(t, nil, path, 0, old) })
	pg := c.Node(2).ConnectPg()
	execAll(t, pg, "SET enable_seqscan = off", "SET enable_bitmapscan = off")
	require.Equal(t, 200, one[int](t, pg, "SELECT count(id) FROM t"), "an index-only scan has the deleted rows")
	out, code := mtmctl(t, "verify", "--dev", c.Dev().Dir(), "--quiet", "--settle", "100ms")
	require.Equal(t, 5, code, out)
	require.Contains(t, out, "node 2: 4 entries do not lead to their row of public.t")
	scrubPass(t, c)
	execAll(t, pg, "SELECT note FROM t ORDER BY id", "SELECT note FROM t ORDER BY owner") // which hides the fault, until the next DELETE
	require.Contains(t, repairing(t, c, 0, "repair"), "node 2, table public.t: 0 inserted, 0 updated, 0 deleted, rebuilt")
}

func awaitHealth(t *testing.T, c *testcluster.Cluster, want ...int) {
	t.Helper()
	await(t, c, "the health checks", func() error {
		for i, n := range c.Nodes() {
			answer, err := http.Get("http://" + strings.TrimPrefix(n.HTTP(), "http://") + "/healthz")
			if err != nil {
				return err
			}
			if _ = answer.Body.Close(); answer.StatusCode != want[i] {
				return fmt.Errorf("node %d answers %s", n.ID, answer.Status)
			}
		}
		return nil
	})
}

func theLeaderIsQuarantined(t *testing.T, c *testcluster.Cluster) {
	refuses := func(why string, args ...string) {
		out, code := mtmctl(t, append(args, "--dev", c.Dev().Dir())...)
		require.NotZero(t, code, out)
		require.Contains(t, out, why)
	}
	awaitLeader := func(id int) {
		await(t, c, "another leader", func() error {
			if out := operate(t, c, "status"); !strings.Contains(out, fmt.Sprintf("leader: node %d", id)) {
				return fmt.Errorf("got %s", out)
			}
			return nil
		})
	}
	damagePage(t, c, 1, garbled, "t", "t", 2)
	operate(t, c, "switchover", "1")
	scrubPass(t, c)
	awaitHealth(t, c, 503, 200, 200)
	awaitLeader(2)
	refuses("quarantined", "switchover", "1")
	refuses("node 1 cannot be copied", "reinit", "3", "--donor", "1", "--dry-run")
	whileStopped(t, c, 1, func() {}) // it outlasts a restart
	awaitHealth(t, c, 503, 200, 200)

	damagePage(t, c, 2, garbled, "t", "t", 5) // the election passes over node 1
	awaitLeader(3)
	scrubPass(t, c)
	awaitHealth(t, c, 503, 503, 200)
	require.Equal(t, "3|200", c.Node(1).Psql("SELECT (SELECT my_node_id FROM mtm.status()), count(*) FROM t"), "a quarantined node relays its clients")
	local, err := pgx.ParseConfig(c.Node(1).URL())
	require.NoError(t, err)
	local.RuntimeParams["mtm.route"] = "local"
	_, err = pgx.ConnectConfig(t.Context(), local)
	require.Equal(t, "57P03", sqlState(err), "%v", err)
	repairing(t, c, 0, "repair")
	requireOnAll(t, c, "200", "SELECT count(*)::text FROM t")
}
