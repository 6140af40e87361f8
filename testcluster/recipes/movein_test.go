package recipes

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// TestMoveIntoAClusterInUse moves a second application in, which has a role of its own.
func TestMoveIntoAClusterInUse(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, NoInit: true, Database: "shop"})
	c.Node(3).StopMtmd()
	m, migrate := openShell(t, c), sectionsOf(t, "migrate.md")
	own := migrate["Into a cluster that is in use"]
	m.blocks = slices.Concat(own[:1], migrate["From a hosted server"][1:2], own[1:])
	m.replace("host=old.example.com user=admin password=secret", "host=127.0.0.1 user=postgres port="+m.port(c.Node(3).PgURL()))
	m.replace("mtmctl init-cluster --cluster shop --cert-dir certs --node 1=db1:7433", "")
	m.sh("export MTM_NODES='1=db1:7433 2=db2:7433'")
	m.sh("mtmctl init-cluster --cluster dev")

	const insert = "INSERT INTO contact DEFAULT VALUES;"
	m.ask(hostedServer, `CREATE ROLE crm LOGIN; CREATE DATABASE crm OWNER crm;
		\c crm crm
		CREATE TABLE contact (id serial PRIMARY KEY);`+insert)
	require.Contains(t, m.next(), `copy it from`)
	m.ask(hostedServer+" -d crm", insert)
	m.next()
	m.next()
	require.Equal(t, "3", m.ask(secondGateway+" -d crm -U crm", insert+"SELECT count(*) FROM contact"))
}
