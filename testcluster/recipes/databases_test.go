package recipes

import (
	"fmt"
	"sync"
	"testing"
	"time"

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

	drawn := crm.Node(3).Psql("SET ROLE NONE; SELECT max(nextval('contacts_id_seq')) FROM generate_series(1, 50)")
	c.Node(3).StopMtmd()
	require.Regexp(t, `public.contacts_id_seq": ?`+drawn, m.sh("cat "+m.dataDir(c.Node(3).Info())+"/sequences.json"), "for a start beside an older copy")
	c.Node(3).StartMtmd()
	c.WaitOnline()

	stop := keepRestarting(t, c, 3)
	require.Regexp(t, `(?s)other replicated databases: \["crm" "postgres"\].*node 3 has a fresh copy and is online`, m.sh("mtmctl reinit 3 --yes"))
	stop()
	require.Equal(t, "t", crm.Node(3).Psql("SET ROLE NONE; INSERT INTO contacts DEFAULT VALUES RETURNING id > "+drawn))
	require.Equal(t, "3", crm.Node(1).Psql("SET ROLE NONE; SELECT count(*) FROM contacts"))
	require.Equal(t, "kept", c.In("cron").Node(3).Psql("TABLE jobs"))
	m.verify(1, 2, 3)

	out, code := m.try("mtmctl uninstall --url 'host=db1 port=5432 dbname=crm' --yes")
	require.NotZero(t, code)
	require.Contains(t, out, `replicated with database "shop"`)
	m.sh(`createdb -h db1 -p 5432 --maintenance-db template1 restored
pg_dump -h db1 -p 5432 shop | psql -q -v ON_ERROR_STOP=1 -h db1 -p 5432 restored
mtmctl uninstall --url 'host=db1 port=5432 dbname=restored' --yes`)
	require.Equal(t, "f", m.ask("-h db1 -p 5432 -d crm", "SELECT to_regnamespace('mtm') IS NULL"), "a restored dump of the home has no say in the others")

	m.ask("-h db1 -p 5432 -d template1", "CREATE DATABASE mtm_new_0000000000000001")
	m.sh("mtmctl uninstall --yes")
	require.Empty(t, m.ask("-h db1 -p 5432", "SELECT datname FROM pg_database WHERE datname ~ '^mtm_'"))
	for _, n := range crm.Nodes() {
		var left string
		db := n.ConnectPg()
		require.NoError(t, db.QueryRow(t.Context(), `SELECT concat(to_regnamespace('mtm'), (SELECT min(roname) FROM pg_replication_origin))`).Scan(&left))
		require.Empty(t, left)
		_, err := db.Exec(t.Context(), "SET ROLE NONE; INSERT INTO contacts SELECT FROM generate_series(1, 40)")
		require.NoError(t, err)
	}
}

// TestDatabasesOutliveInterruptions: nodes die while a database is added. Later ones die with commits prepared, as a restored backup has them.
func TestDatabasesOutliveInterruptions(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := startShop(t, testcluster.Options{Nodes: 3})
	m, crm := openShell(t, c), c.In("crm")
	c.Node(1).Psql("CREATE DATABASE crm")
	crm.Node(1).Psql("CREATE TABLE contacts (id serial PRIMARY KEY); INSERT INTO contacts DEFAULT VALUES")
	dying := func(id int, at, command string) {
		n := c.Node(id)
		n.StopMtmd()
		n.StartMtmd("MTM_FAIL_AT=" + at)
		n.WaitStatus("online")
		out, code := m.try(command)
		require.NotZero(t, code, out)
		n.WaitMtmdGone()
	}
	for _, id := range []int{1, 2} {
		dying(id, "database-arranged", "mtmctl databases add crm")
		c.Node(id).StartMtmd()
		c.WaitOnline()
		require.Eventually(t, func() bool {
			_, code := m.try(`psql -h db1 -p 5433 -d crm -c 'CREATE TABLE local ()' -c 'DROP TABLE local' -v ON_ERROR_STOP=1`)
			return code == 0 && m.ask("-h db1 -p 5432 -d crm", "SELECT to_regnamespace('mtm') IS NULL") == "t"
		}, time.Minute, 200*time.Millisecond, "the database is as it was")
	}
	addWhileNodeLeaves(t, m, c)
	m.sh("mtmctl databases add crm")
	crm.Node(2).Psql("INSERT INTO contacts DEFAULT VALUES")
	m.verify(1, 2, 3)

	dying(3, "vote-persisted", "psql -h db1 -p 5433 -d crm -c 'TRUNCATE contacts'; false")
	c.Node(1).WaitFor("a generation of two", func(s testcluster.Status) bool { return len(s.GenMembersOnline) == 2 })
	crm.Node(1).Psql("INSERT INTO contacts DEFAULT VALUES")
	dying(2, "vote-persisted", "timeout 5 psql -h db1 -p 5433 -c 'DROP DATABASE crm'; false")
	m.ask("-h db3 -p 5432", "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots") // as in a physical backup
	out, code := m.try("mtmctl finish-restore --url 'host=db3 port=5432 dbname=crm' --yes")
	require.NotZero(t, code, out)
	require.Contains(t, out, "its cluster's main database: name that one")
	for host, plan := range map[string]string{"db2": `includes   database "crm"\n  roll back  mtm-1-`, "db3": `roll back  mtm-1-.* in database "crm"`} {
		in := fmt.Sprintf("-h %s -p 5432 -d crm", host)
		require.Equal(t, "1", m.ask(fmt.Sprintf("-h %s -p 5432", host), "SELECT count(*) FROM pg_prepared_xacts"))
		require.Regexp(t, plan, m.sh(fmt.Sprintf("mtmctl finish-restore --url 'host=%s port=5432' --yes --accept-missing-commits", host)))
		require.Equal(t, "0|t", m.ask(in, "SELECT count(*), to_regnamespace('mtm') IS NULL FROM pg_prepared_xacts"))
		require.Equal(t, "t", m.ask(in, "INSERT INTO contacts DEFAULT VALUES RETURNING (SELECT count(*) > 0 FROM contacts)"))
	}
}

// addWhileNodeLeaves takes node 2 away after the order has found all nodes online. Were it committed then, node 2 could never recover it.
func addWhileNodeLeaves(t *testing.T, m *recipe, c *testcluster.Cluster) {
	holder := c.Node(1).HoldTable("databases")
	var adding sync.WaitGroup
	defer adding.Wait()
	adding.Go(func() { m.try("mtmctl databases add crm") })
	require.Eventually(t, func() bool {
		var waits bool
		err := holder.QueryRow(t.Context(), "SELECT count(*) > 0 FROM pg_locks WHERE relation = 'mtm.databases'::regclass AND NOT granted").Scan(&waits)
		return err == nil && waits
	}, time.Minute, 20*time.Millisecond)
	c.Node(2).StopMtmd()
	c.Node(1).WaitFor("a generation of two", func(s testcluster.Status) bool { return len(s.GenMembers) == 2 })
	require.NoError(t, holder.Close(t.Context()))
	c.Node(1).Psql("CREATE TABLE meanwhile ()")
	c.Node(2).StartMtmd()
	c.WaitOnline()
}
