package recipes

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// TestAllDatabasesAreRenewedAndUninstalled: reinit and uninstall cover the databases beside the home, and leave an excluded one alone.
func TestAllDatabasesAreRenewedAndUninstalled(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Database: "shop", AllDatabases: true})
	m, crm := openShell(t, c), c.In("crm")
	c.Node(1).Psql("CREATE DATABASE crm")
	crm.Node(2).Psql("CREATE TABLE contacts (id serial PRIMARY KEY); INSERT INTO contacts DEFAULT VALUES")
	crm.Node(3).Psql("INSERT INTO contacts DEFAULT VALUES")
	c.Node(1).Psql("CREATE ROLE sales; GRANT CREATE ON DATABASE crm TO sales; ALTER DATABASE crm SET role = sales")
	m.sh("mtmctl databases exclude cron")
	c.Node(3).Psql("CREATE DATABASE cron")
	c.In("cron").Node(3).Psql("CREATE TABLE jobs AS SELECT 'kept' AS name")
	require.Regexp(t, `"crm" +replicated +\S+ \S+ \S+\n"cron" +excluded +\S+\n`, m.sh("mtmctl databases"))

	stop := keepRestarting(t, c, 3)
	require.Contains(t, m.sh("mtmctl reinit 3 --yes"), "node 3 has a fresh copy and is online")
	stop()
	crm.Node(3).Psql("SET ROLE NONE; INSERT INTO contacts DEFAULT VALUES")
	require.Equal(t, "3", crm.Node(1).Psql("SET ROLE NONE; SELECT count(*) FROM contacts"))
	require.Equal(t, "kept", c.In("cron").Node(3).Psql("TABLE jobs"))
	m.verify(1, 2, 3)

	m.sh("mtmctl uninstall --yes")
	for _, n := range crm.Nodes() {
		var left string
		db := n.ConnectPg()
		require.NoError(t, db.QueryRow(t.Context(), `SELECT concat(to_regnamespace('mtm'), (SELECT min(roname) FROM pg_replication_origin))`).Scan(&left))
		require.Empty(t, left)
		_, err := db.Exec(t.Context(), "SET ROLE NONE; INSERT INTO contacts SELECT FROM generate_series(1, 40)")
		require.NoError(t, err)
	}
}
