package recipes

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/sql/schema"
	"mtm/testcluster"
)

// onNode is a block of the manual for another node than the third.
func onNode(block, id string) string {
	return strings.NewReplacer("drain 3", "drain "+id, "db3", "db"+id).Replace(block)
}

func TestUpgradeTheSystemUnderLoad(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	c.Node(1).Psql(`CREATE EXTENSION citext VERSION '1.4'; CREATE COLLATION german (provider = icu, locale = 'de');
		CREATE TABLE names (name text COLLATE german PRIMARY KEY, mail citext); INSERT INTO names VALUES ('a', 'A'), ('B', 'b')`)
	minor := openRecipe(t, c, "Upgrade PostgreSQL to a new minor version")
	minor.replace("-d shop", "")
	minor.shim("apt-get", "") // the new programs are the old ones
	load := startRestartLoad(minor)
	minor.next()
	load.awaitCommits()
	minor.sh(onNode(minor.blocks[0], "2"))
	minor.next()
	require.NotContains(t, c.Node(3).Psql("SELECT extversion FROM pg_extension WHERE extname = 'citext'"), "1.4")

	system := openRecipe(t, c, "Upgrade the operating system")
	system.replace("-d shop", "")
	// The library's version cannot be changed, so the recorded one is.
	system.shim("apt-get", `psql -c 'SET default_transaction_read_only = off' -c "UPDATE pg_collation SET collversion = 'old' WHERE collname = 'german'"`)
	system.next()
	load.awaitCommits()
	require.Contains(t, system.next(), "changing version from old")

	system.sh(onNode(system.blocks[0], "2"))
	c.Node(2).LaunchMtmd() // too early
	require.Eventually(t, func() bool {
		out, _ := system.try("mtmctl status")
		return strings.Contains(out, "node 2: PostgreSQL is unavailable: its indexes may not find their rows")
	}, time.Minute, 200*time.Millisecond)
	out, code := system.try(`psql -h db2 -p 5433 -c "SELECT * FROM names"`)
	require.NotZero(t, code, out)
	load.awaitCommits()
	system.sh(strings.Replace(onNode(system.blocks[1], "2"), "systemctl start mtmd\n", "", 1))
	load.finish(c.Node(2))
	system.verify()

	c.Node(1).Psql("CREATE COLLATION wrong (provider = icu, locale = 'sv', version = '1'); CREATE TABLE harmless (name text COLLATE wrong)")
	require.Contains(t, system.sh("# on db1\nsystemctl restart mtmd\nmtmctl wait online\nmtmctl status"), "collation public.wrong", "a client's collation stops no node")
}

func TestScrubAndMaintain(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Route: schema.RouteLeader})
	c.Node(1).Psql("CREATE TABLE orders (id int PRIMARY KEY)")
	out := openRecipe(t, c, "The scrub").next()
	require.Contains(t, out, "pace: 20 % of the time, a pass every 3 days")
	require.Contains(t, out, "scrub: paused")

	files := func() (all []uint32) {
		for _, n := range c.Nodes() {
			var file uint32
			require.NoError(t, n.ConnectPg().QueryRow(t.Context(), "SELECT pg_relation_filenode('orders_pkey')").Scan(&file))
			all = append(all, file)
		}
		return all
	}
	m, before := openRecipe(t, c, "Vacuum or reindex each node"), files()
	require.Contains(t, m.next(), "done on nodes [1 2 3]")
	require.Equal(t, before[:2], files()[:2])
	require.NotEqual(t, before[2], files()[2])

	m.sh("mtmctl switchover 1")
	require.Contains(t, m.sh(`psql -h db3 -p 5433 -c "VACUUM ANALYZE orders"`), "VACUUM has run only on node 1, the leader")
	require.NotContains(t, m.sh(`psql -h db1 -p 5433 -c "VACUUM orders"`), "NOTICE")
	out, code := m.try(`mtmctl maintain 'VACUUM; DROP TABLE orders'`)
	require.Equal(t, 2, code, out)
}
