package scenario

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// TestProtection: clients can neither harm mtm's own objects nor change one node alone.
func TestProtection(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	t.Run("a role named mtm", func(t *testing.T) { roleNamedMtm(t, c.For(t)) })
	t.Run("reset scripts", func(t *testing.T) { resetScripts(t, c.For(t)) })
	t.Run("changes that replication would miss", func(t *testing.T) { bypasses(t, c.For(t)) })
	t.Run("the database's owner and privileges in DO", func(t *testing.T) { databaseInDo(t, c.For(t)) })
	t.Run("REASSIGN OWNED in DO", func(t *testing.T) { reassignInDo(t, c.For(t)) })
	t.Run("PREPARE TRANSACTION under SET LOCAL ROLE", func(t *testing.T) { preparedUnderLocalRole(t, c.For(t)) })
}

func requireOnAllNodes(t *testing.T, c *testcluster.Cluster, want, query string) {
	t.Helper()
	for _, n := range c.Nodes() {
		require.Equal(t, want, one[string](t, n.Connect(), query), "node %d: %s", n.ID, query)
	}
}

func roleNamedMtm(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	execAll(t, db, "CREATE ROLE mtm SUPERUSER", "SET ROLE mtm", "CREATE TABLE first (id serial)", "DO 'BEGIN CREATE TABLE second AS SELECT 1; END'",
		"INSERT INTO first DEFAULT VALUES")
	require.Equal(t, "42501", stateOf(t, db, "CREATE TABLE mtm.third ()"))
	requireOnAllNodes(t, c, "1 1 0", "SELECT concat_ws(' ', (SELECT count(*) FROM public.first), (SELECT count(*) FROM public.second), (SELECT count(*) FROM mtm.user_objects()))")
}

func resetScripts(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	const tables = " FROM pg_tables WHERE schemaname NOT IN ('pg_catalog', 'information_schema') ORDER BY schemaname, tablename"
	for _, commands := range []string{
		"format('DROP SCHEMA %I CASCADE', nspname) FROM pg_namespace WHERE nspname !~ '^(pg_|information_schema)'",
		"format('TRUNCATE %I.%I CASCADE', schemaname, tablename)" + tables,
		"format('DELETE FROM %I.%I', schemaname, tablename)" + tables,
		"format('ALTER TABLE %I.%I DISABLE TRIGGER ALL', schemaname, tablename)" + tables,
		"format('DROP FUNCTION IF EXISTS %s CASCADE', oid::regprocedure) FROM pg_proc WHERE oid >= 16384",
		"format('DROP EVENT TRIGGER %I', evtname) FROM pg_event_trigger",
		"format('DROP PUBLICATION %I', pubname) FROM pg_publication",
	} {
		require.Equal(t, "42501", stateOf(t, db, "DO $$ DECLARE c text; BEGIN FOR c IN SELECT "+commands+" LOOP EXECUTE c; END LOOP; END $$"), commands)
	}
	require.Equal(t, "42501", stateOf(t, db, "LOCK mtm.said"))
	require.Equal(t, "55006", stateOf(t, db, "DO 'BEGIN PERFORM pg_drop_replication_slot(slot_name) FROM pg_replication_slots; END'"))

	execAll(t, c.Node(2).Connect(), "BEGIN", "DO 'BEGIN LOCK mtm.said; END'")
	execAll(t, c.Node(2).Connect(), "CREATE TABLE afterwards (id int)", "INSERT INTO afterwards VALUES (1)")
	requireOnAllNodes(t, c, "1", "SELECT count(*)::text FROM afterwards")
}

func bypasses(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	execAll(t, db, "CREATE TYPE state AS ENUM ('old')", "CREATE TABLE planned (id int)",
		"CREATE FUNCTION hire(command text) RETURNS void LANGUAGE plpgsql AS 'BEGIN EXECUTE command; END'")
	for _, sql := range []string{
		"UPDATE pg_enum SET enumlabel = 'new'", "DO $$ BEGIN UPDATE pg_enum SET enumlabel = 'new'; END $$", "SELECT hire('CREATE ROLE hired')",
		"BEGIN; CREATE TABLE more (id int); UPDATE pg_enum SET enumlabel = 'new'; COMMIT", "UPDATE pg_class SET relrowsecurity = true WHERE relname = 'planned'",
	} {
		require.Equal(t, "0A000", stateOf(t, db, sql), sql)
	}
	requireOnAllNodes(t, c, "{old}", "SELECT concat(enum_range(NULL::state), to_regrole('hired'))")
	execSQL(t, db, "UPDATE pg_class SET reltuples = 10 WHERE relname = 'planned'")
	require.Equal(t, 10, one[int](t, db, "SELECT reltuples::int FROM pg_class WHERE relname = 'planned'"))
}

func databaseInDo(t *testing.T, c *testcluster.Cluster) {
	const state = "SELECT concat_ws(' ', datdba::regrole, has_database_privilege('guest', oid, 'CREATE WITH GRANT OPTION'), " +
		"has_database_privilege('guest', oid, 'TEMP')) FROM pg_database WHERE datname = current_database()"
	db := c.Node(1).Connect()
	execSQL(t, db, `DO $$ BEGIN CREATE ROLE host; CREATE ROLE guest;
		EXECUTE format('ALTER DATABASE %I OWNER TO host', current_database());
		EXECUTE format('GRANT CREATE ON DATABASE %I TO guest WITH GRANT OPTION', current_database());
		EXECUTE format('REVOKE TEMP ON DATABASE %I FROM public', current_database()); END $$`)
	requireOnAllNodes(t, c, "host t f", state)
	execSQL(t, db, `DO $$ BEGIN CREATE ROLE heir;
		EXECUTE format('ALTER DATABASE %I OWNER TO heir', current_database()); DROP ROLE host;
		EXECUTE format('REVOKE GRANT OPTION FOR CREATE ON DATABASE %I FROM guest', current_database());
		EXECUTE format('GRANT TEMP ON DATABASE %I TO public', current_database()); END $$`)
	requireOnAllNodes(t, c, "heir f t", state)
	execAll(t, db, "CREATE FUNCTION enrol() RETURNS void LANGUAGE sql AS 'CREATE ROLE spelled_a'", "DO 'BEGIN PERFORM enrol(); END'",
		`DO E'BEGIN CREATE R\x4fLE spelled_b; END'`, "DO $$ BEGIN EXECUTE concat('CREATE RO', 'LE spelled_c'); END $$")
	requireOnAllNodes(t, c, "3", "SELECT count(*)::text FROM pg_roles WHERE rolname ^@ 'spelled_'")
}

func reassignInDo(t *testing.T, c *testcluster.Cluster) {
	const owners = "SELECT concat_ws(' ', (SELECT relowner::regrole FROM pg_class WHERE relname = 'handed'), " +
		"(SELECT proowner::regrole FROM pg_proc WHERE proname = 'handed'), to_regrole('leaver'))"
	db := c.Node(1).Connect()
	execAll(t, db, "CREATE ROLE leaver", "CREATE TABLE handed (id serial)", "CREATE FUNCTION handed() RETURNS int RETURN 1",
		"ALTER TABLE handed OWNER TO leaver", "ALTER FUNCTION handed OWNER TO leaver",
		"DO 'BEGIN CREATE ROLE successor; REASSIGN OWNED BY leaver TO successor; DROP OWNED BY leaver; DROP ROLE leaver; END'")
	requireOnAllNodes(t, c, "successor successor", owners)
	execSQL(t, db, "DO 'BEGIN CREATE ROLE leaver; ALTER TABLE handed OWNER TO leaver; END'")
	requireOnAllNodes(t, c, "leaver successor leaver", owners)
	require.Equal(t, "0A000", stateOf(t, db, "DO 'BEGIN REASSIGN OWNED BY successor TO postgres; REASSIGN OWNED BY leaver TO successor; END'"))
	execSQL(t, db, "DO 'BEGIN REASSIGN OWNED BY leaver, successor TO postgres; DROP ROLE leaver; END'")
	requireOnAllNodes(t, c, "postgres postgres", owners)
}

func preparedUnderLocalRole(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	execAll(t, db, "CREATE TABLE kept (id int)", "CREATE ROLE keeper", "BEGIN", "INSERT INTO kept VALUES (1)", "SET LOCAL ROLE keeper", "PREPARE TRANSACTION 'kept'")
	requireOnAllNodes(t, c, "keeper", "SELECT owner::text FROM pg_prepared_xacts WHERE gid = 'kept'")
	execAll(t, db, "COMMIT PREPARED 'kept'", "BEGIN", "DO 'BEGIN LOCK mtm.node_state; END'")
	require.Equal(t, "42501", stateOf(t, db, "PREPARE TRANSACTION 'locks'"))
}
