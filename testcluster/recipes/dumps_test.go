package recipes

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

const (
	hostedServer  = "-h db3 -p 5432" // it never joins
	firstGateway  = "-h db1 -p 5433"
	secondGateway = "-h db2 -p 5433"
)

// TestMoveInAndRestore moves in from a plain server by a subscription, and restores dumps of that server and of the cluster.
func TestMoveInAndRestore(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, NoInit: true, Database: "shop"})
	c.Node(3).StopMtmd()
	m, dumps := openShell(t, c), sectionsOf(t, "dumps.md")
	m.blocks = slices.Concat(sectionsOf(t, "migrate.md")["From a hosted server"], dumps["A whole server"], dumps["One database"])
	m.replace("host=old.example.com user=admin password=secret", "host=127.0.0.1 user=postgres port="+m.port(c.Node(3).PgURL()))
	m.replace("--cluster shop --cert-dir certs", "--all-databases=false --cluster dev") // it opts in later
	m.replace("--cert-dir certs", "")

	moveInBySubscription(m)
	m.sh("export MTM_NODES='1=db1:7433 2=db2:7433'")
	subscriptionsAreRefused(m)
	subscriptionsAreReported(m)
	restoreAPlainServer(m)
	restoreTheCluster(m)
	restoreKeepsWhatItCannotReplace(m)
	homeIsEmptiedOnlyToBeReplaced(m)
	require.Len(t, m.blocks, m.ran)
}

func moveInBySubscription(m *recipe) {
	const insert = "INSERT INTO item DEFAULT VALUES;"
	m.ask(hostedServer, `CREATE ROLE app; CREATE TABLE item (id serial PRIMARY KEY); ALTER TABLE item OWNER TO app; CREATE SEQUENCE "it's";`+insert)
	require.Contains(m.t, m.next(), "subscriptions: move")
	m.ask(hostedServer, insert+`SELECT setval('"it''s"', 500, false)`)
	m.next()
	m.ask(firstGateway, insert)
	m.sh("export MTM_NODES=1=db1:7433")
	m.next()
	require.Equal(m.t, "4|t", m.ask(secondGateway, insert+`SELECT count(*), nextval('"it''s"') >= 500 FROM item`))
}

func subscriptionsAreRefused(m *recipe) {
	const create = "CREATE SUBSCRIPTION s CONNECTION '$OLD' PUBLICATION move"
	run := func(sql string) string {
		out, _ := m.try(`psql -q -v VERBOSITY=verbose ` + firstGateway + ` <<<"` + sql + `"`)
		return out
	}
	for _, sql := range []string{
		create, create + " WITH (create_slot, enabled = false)", "BEGIN; " + create + " WITH (create_slot = false); COMMIT",
		create + " WITH (connect = false); ALTER SUBSCRIPTION s ENABLE; ALTER SUBSCRIPTION s REFRESH PUBLICATION",
	} {
		require.Contains(m.t, run(sql), `0A000: subscription "s" cannot fill replicated table public.item`)
	}
	require.Equal(m.t, "0", m.ask(hostedServer, "SELECT count(*) FROM pg_replication_slots"), "a slot would fill the publisher's disk")
	m.ask(firstGateway, "ALTER SUBSCRIPTION s DISABLE; ALTER SUBSCRIPTION s SET (slot_name = NONE); DROP SUBSCRIPTION s")
	require.NotContains(m.t, run("SELECT mtm.make_table_local('item'); "+create+" WITH (enabled = false); DROP SUBSCRIPTION s"), "ERROR")
}

func subscriptionsAreReported(m *recipe) {
	m.sh(`createdb -h db1 -p 5433 crm
psql -h db1 -p 5432 crm -c 'CREATE TABLE item (id int)' -c "CREATE SUBSCRIPTION early CONNECTION '$OLD' PUBLICATION move WITH (enabled = false)"`)
	require.Regexp(m.t, "warning: .*subscriptions.*early", m.sh("mtmctl databases add crm"))
	const named = "early (table public.item in database crm)"
	require.Eventually(m.t, func() bool {
		out, code := m.try("mtmctl check")
		return code != 0 && strings.Contains(out, named)
	}, time.Minute, time.Second)
	m.c.Node(3).StartMtmd()
	for command, want := range map[string]string{
		"mtmctl add-node 3=db3:7433 --dry-run":                         named,
		"psql -h db1 -p 5433 crm -c 'ALTER SUBSCRIPTION early ENABLE'": "cannot fill",
		"dropdb -h db2 -p 5433 --maintenance-db shop crm":              "Node 1 has early",
	} {
		out, _ := m.try(command)
		require.Contains(m.t, out, want)
	}
	m.c.Node(3).StopMtmd()
	m.ask(firstGateway+" -d crm", "DROP SUBSCRIPTION early")
}

// notRestored is what may differ between dumps: their keys, and where sequences stand.
var notRestored = regexp.MustCompile(`(?m)^(\\(un)?restrict|SELECT pg_catalog.setval).*$`)

func requireRestored(m *recipe, databases ...string) {
	m.t.Helper()
	for _, name := range databases {
		dump := func(where string) string {
			return notRestored.ReplaceAllString(m.sh("pg_dump --create "+where+" "+name), "")
		}
		require.Equal(m.t, dump(hostedServer), dump(secondGateway))
	}
}

// restoreAPlainServer begins in a database that is not replicated, in a cluster whose new databases are local.
func restoreAPlainServer(m *recipe) {
	m.ask(hostedServer, `DROP PUBLICATION move; ALTER ROLE postgres PASSWORD 'other'; CREATE ROLE clerk PASSWORD 'x' IN ROLE app; ALTER ROLE clerk SET geqo = off;
		CREATE TABLE keyless AS SELECT lo_from_bytea(77777, 'kept'); ALTER DATABASE shop OWNER TO app; ALTER DATABASE shop SET work_mem = '5MB';
		CREATE DATABASE crm OWNER clerk CONNECTION LIMIT 50; ALTER ROLE app IN DATABASE crm SET jit = off;
		\c crm
		CREATE TABLE contact AS SELECT 1 AS id`)
	m.ask(secondGateway, `CREATE SCHEMA stale; CREATE TABLE keyless AS SELECT 1; SELECT lo_create(77777); CREATE EXTENSION tsm_system_rows;
		CREATE FOREIGN DATA WRAPPER stale; CREATE CAST (point AS date) WITH INOUT; CREATE PUBLICATION stale;
		ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO app; ALTER DEFAULT PRIVILEGES FOR ROLE app REVOKE ALL ON FUNCTIONS FROM PUBLIC, app;
		GRANT CREATE ON DATABASE shop TO app; ALTER DATABASE shop SET jit = off;
		CREATE FUNCTION stale.frozen() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''frozen''; END';
		CREATE EVENT TRIGGER frozen ON ddl_command_start EXECUTE FUNCTION stale.frozen()`)
	out := m.sh("pg_dumpall --clean --if-exists " + hostedServer + " | psql -q -v ON_ERROR_STOP=1 -d postgres " + firstGateway)
	require.Contains(m.t, out, `database "postgres" is not replicated`)
	requireRestored(m, "shop", "crm")
	require.Equal(m.t, "clerk|t|{geqo=off}", m.ask(secondGateway, `SELECT rolname, pg_has_role(oid, 'app', 'MEMBER'), setconfig
		FROM pg_authid LEFT JOIN pg_db_role_setting ON setrole = oid WHERE rolpassword IS NOT NULL`), "mtmd's role still has no password")
}

func restoreTheCluster(m *recipe) {
	m.next()
	m.ask(secondGateway, "INSERT INTO keyless VALUES (1)")
	m.ask(secondGateway+" -d crm", "DELETE FROM contact")
	require.NotContains(m.t, m.next(), "ERROR")
	m.next()
	requireRestored(m, "shop", "crm")
}

func restoreKeepsWhatItCannotReplace(m *recipe) {
	m.ask(hostedServer+" -d template1", `CREATE TABLE seed AS SELECT 'it''s' AS word; SET allow_in_place_tablespaces = on; CREATE TABLESPACE fast LOCATION '';
		CREATE DATABASE late TEMPLATE template0 TABLESPACE fast`)
	out := m.sh("pg_dumpall --exclude-database 'shop|crm' " + hostedServer + " | psql -q " + firstGateway)
	require.Contains(m.t, out, "cannot be restored into template1")
	require.Contains(m.t, out, "cannot create or drop a tablespace")
	require.Contains(m.t, out, `"late" is restored into the default tablespace`)
	m.ask(secondGateway, "DROP DATABASE late; CREATE DATABASE fresh")

	reader := m.c.Node(1).Connect()
	_, err := reader.Exec(m.t.Context(), "BEGIN; TABLE keyless")
	require.NoError(m.t, err)
	for command, want := range map[string]string{
		"dropdb -h db1 -p 5433 shop":      "is the cluster's main database",
		"dropdb -h db1 -p 5433 template1": "template1 cannot be dropped",
		"pg_restore --create --clean -f - shop.dump | psql -q -h db1 -p 5433 postgres":        "terminating the restore",
		"pg_restore --create --clean -h db1 -p 5433 -d template1 --role pg_monitor shop.dump": "terminating the restore",
	} {
		out, code := m.try(command)
		require.NotZero(m.t, code, out)
		require.Contains(m.t, out, want)
	}
	require.NoError(m.t, reader.Close(m.t.Context()))
	require.Equal(m.t, "1", m.ask(secondGateway, "SELECT count(*) FROM keyless"))
}

func homeIsEmptiedOnlyToBeReplaced(m *recipe) {
	const restore = "pg_restore --create --clean --exit-on-error shop.dump " + firstGateway
	requireExit(m, restore+" -d shop", 1, "cannot drop the currently open database")
	requireExit(m, restore+" -d crm --role clerk", 1, "could not create it again")
	m.ask(firstGateway, "ALTER DATABASE shop IS_TEMPLATE true")
	requireExit(m, restore+" -d template1", 1, "cannot drop a template database")
	require.Equal(m.t, "1", m.ask(secondGateway, "SELECT count(*) FROM keyless"))
}
