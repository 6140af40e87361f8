package scenario

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// unloggedNames lists the users' unlogged relations, without indexes.
const unloggedNames = `SELECT coalesce(string_agg(relname, ' ' ORDER BY relname), '') FROM pg_class
	WHERE relpersistence = 'u' AND relkind IN ('r', 'p', 'I', 'S') AND relnamespace::regnamespace::text <> 'mtm'`

// leaveUnlogged runs sql as role while the database has one writer, for that transaction alone. So its tables stay unlogged.
func leaveUnlogged(t *testing.T, n *testcluster.Node, role, sql string) {
	t.Helper()
	db := n.Connect()
	alter := "ALTER DATABASE " + one[string](t, db, "SELECT quote_ident(current_database())")
	sendEach(t, db, "BEGIN", alter+" SET mtm.route = leader", "SET LOCAL mtm.route = leader", "SET LOCAL ROLE "+role, sql, "RESET ROLE", alter+" RESET mtm.route", "COMMIT")
}

func TestUnloggedTablesWithManyWriters(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, AllDatabases: true})
	execAll(t, c.Node(1).Connect(), "CREATE ROLE app LOGIN", "CREATE DATABASE shop OWNER app")
	for _, test := range []struct {
		name string
		run  func(*testing.T, *testcluster.Cluster)
	}{
		{"every way to make one", unloggedIsReplicated},
		{"event triggers of users", unloggedBesideEventTriggers},
		{"a local table stays unlogged", localStaysUnlogged},
		{"existing rows are kept", unloggedRowsAreKept},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(t, c.For(t).In("shop")) })
	}
	requireVerified(t, c)
}

func asApp(t *testing.T, n *testcluster.Node) *pgx.Conn { return connectAs(t, n, "app", nil, nil) }

// Node 2 applies the statements as they commit, and node 3 when it returns.
func unloggedIsReplicated(t *testing.T, c *testcluster.Cluster) {
	statements := map[string]string{
		"plain":     "CREATE UNLOGGED TABLE plain (id serial PRIMARY KEY, n int); INSERT INTO plain (n) VALUES (1)",
		"referring": "CREATE UNLOGGED TABLE referring (id int GENERATED ALWAYS AS IDENTITY REFERENCES plain_key, n int); INSERT INTO referring (n) VALUES (1)",
		"filled":    "CREATE UNLOGGED TABLE filled AS SELECT 1 AS n, random()",
		"selected":  "SELECT 1 AS n, random() INTO UNLOGGED selected",
		"explained": "EXPLAIN ANALYZE CREATE UNLOGGED TABLE explained AS SELECT 1 AS n, random()",
		"copied":    "CREATE UNLOGGED TABLE copied (LIKE plain_key INCLUDING ALL, n int); INSERT INTO copied VALUES (1, 1)",
		"nested":    "DO 'BEGIN CREATE UNLOGGED TABLE nested (n int); INSERT INTO nested VALUES (1); END'",
		"called":    "CREATE FUNCTION make() RETURNS void LANGUAGE sql AS 'CREATE UNLOGGED TABLE called AS SELECT 1 AS n'; SELECT make()",
		"altered":   "CREATE TABLE altered AS SELECT 1 AS n; ALTER TABLE altered SET UNLOGGED, ADD r float8 DEFAULT random()",
		"undone":    "BEGIN; SAVEPOINT s; CREATE UNLOGGED TABLE undone (); ROLLBACK TO s; CREATE UNLOGGED TABLE undone AS SELECT 1 AS n; COMMIT",
		"dumped":    "CREATE UNLOGGED TABLE dumped AS SELECT 1 AS n; CREATE UNLOGGED SEQUENCE ids; ALTER SEQUENCE ids OWNED BY dumped.n",
		"s.child": "CREATE SCHEMA s CREATE UNLOGGED TABLE parent (id int PRIMARY KEY) CREATE UNLOGGED TABLE child (id int REFERENCES parent, n int); " +
			"INSERT INTO s.child VALUES (NULL, 1)",
		"parted": "CREATE TABLE parted (n int) PARTITION BY LIST (n); CREATE UNLOGGED TABLE part PARTITION OF parted DEFAULT; INSERT INTO parted VALUES (1)",
	}
	if one[bool](t, c.Node(1).Connect(), "SELECT current_setting('server_version_num')::int < 180000") {
		statements["root"] = "CREATE UNLOGGED TABLE root (id serial PRIMARY KEY, n int) PARTITION BY LIST (id); " +
			"CREATE UNLOGGED TABLE leaf PARTITION OF root DEFAULT; INSERT INTO root (n) VALUES (1)"
	}
	c.Node(3).StopMtmd()
	first, second := asApp(t, c.Node(1)), asApp(t, c.Node(2))
	execSQL(t, first, "CREATE UNLOGGED TABLE plain_key (id int PRIMARY KEY); INSERT INTO plain_key VALUES (1)")
	for table, sql := range statements {
		sendEach(t, first, sql)
		sendEach(t, second, "UPDATE "+table+" SET n = n + 1")
	}
	c.Node(3).StartMtmd()
	c.WaitOnline()
	for table := range statements {
		requireOnAll(t, c, "2", "SELECT string_agg(n::text, ' ') FROM "+table)
	}
	requireOnAll(t, c, "", unloggedNames)
	require.Equal(t, "23505", sqlState(sendOnce(t, asApp(t, c.Node(3)), "INSERT INTO plain_key VALUES (1)")))
	require.Equal(t, "23503", sqlState(sendOnce(t, asApp(t, c.Node(3)), "INSERT INTO s.child VALUES (7)")))
}

// They end the client's statement early, and do not hear of mtm's.
func unloggedBesideEventTriggers(t *testing.T, c *testcluster.Cluster) {
	admin := c.Node(1).Connect()
	execSQL(t, admin, `CREATE TABLE heard (what text); GRANT ALL ON heard TO app;
		CREATE FUNCTION hear() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.heard VALUES (tg_event || '' '' || tg_tag); END';
		CREATE EVENT TRIGGER ends ON ddl_command_end EXECUTE FUNCTION hear(); ALTER EVENT TRIGGER ends ENABLE ALWAYS;
		CREATE EVENT TRIGGER drops ON sql_drop EXECUTE FUNCTION hear()`)
	sendEach(t, asApp(t, c.Node(1)), "CREATE UNLOGGED TABLE watched AS SELECT 1 AS n, 2 AS gone", "ALTER TABLE watched DROP gone, SET UNLOGGED", "UPDATE watched SET n = 2")
	requireOnAll(t, c, "2", "SELECT n::text FROM watched")
	requireOnAll(t, c, "ddl_command_end ALTER TABLE, ddl_command_end CREATE TABLE AS, sql_drop ALTER TABLE", "SELECT string_agg(what, ', ' ORDER BY what) FROM heard")

	leaveUnlogged(t, c.Node(1), "app", "CREATE UNLOGGED TABLE unchecked (gone int)")
	require.ErrorContains(t, sendOnce(t, asApp(t, c.Node(1)), "ALTER TABLE unchecked DROP gone, SET LOGGED"), "must be a statement of its own")
	execAll(t, admin, "DROP EVENT TRIGGER ends", "DROP EVENT TRIGGER drops", "DROP TABLE unchecked")
}

func localStaysUnlogged(t *testing.T, c *testcluster.Cluster) {
	app := asApp(t, c.Node(1))
	execAll(t, app, "CREATE UNLOGGED TABLE own (id serial)", "SELECT mtm.make_table_local('own')", "ALTER TABLE own SET UNLOGGED")
	requireOnAll(t, c, "own own_id_seq", unloggedNames)
	for _, n := range c.Nodes() {
		execSQL(t, asApp(t, n), "INSERT INTO own DEFAULT VALUES")
	}
	execSQL(t, app, "ALTER TABLE own SET LOGGED")
	requireOnAll(t, c, "1", "SELECT count(*)::text FROM own")
}

// awaitUnloggedWarning waits until mtmctl check names these tables, or with "" none.
func awaitUnloggedWarning(t *testing.T, c *testcluster.Cluster, tables string) {
	t.Helper()
	await(t, c, "the warning of "+tables, func() error {
		out, _ := mtmctl(t, "check", "--dev", c.Dev().Dir())
		if strings.Contains(out, "own rows in the unlogged tables "+tables) != (tables != "") {
			return errors.New(out)
		}
		return nil
	})
}

// The table dates from a time when the database had one writer.
func unloggedRowsAreKept(t *testing.T, c *testcluster.Cluster) {
	admin := c.Node(1).Connect()
	execSQL(t, admin, "ALTER DATABASE shop SET mtm.route = leader")
	execSQL(t, asApp(t, c.Node(1)), "CREATE UNLOGGED TABLE intake (id int PRIMARY KEY); CREATE UNLOGGED TABLE stale (id int)")
	execSQL(t, connectAs(t, c.Node(3), "app", map[string]string{"mtm.route": "local"}, nil), "INSERT INTO stale VALUES (1)")
	execAll(t, asApp(t, c.Node(1)), "INSERT INTO stale VALUES (2)", "ALTER TABLE stale SET LOGGED") // with one writer, the leader's rows are the table
	execSQL(t, admin, "ALTER DATABASE shop RESET mtm.route")
	requireOnAll(t, c, "2", "SELECT max(id)::text FROM stale")
	c.Node(2).StopMtmd() // as in an upgrade
	app := asApp(t, c.Node(1))
	execSQL(t, app, "INSERT INTO intake VALUES (1)")
	await(t, c, "the exclusion of node 2", func() error {
		if one[bool](t, app, "SELECT 2 = ANY (gen_members_online) FROM mtm.status()") {
			return errors.New("it is online")
		}
		return nil
	})
	require.Equal(t, "55000", sqlState(sendOnce(t, app, "ALTER TABLE intake SET LOGGED")))
	c.Node(2).StartMtmd()
	c.WaitOnline()
	awaitUnloggedWarning(t, c, "public.intake.")

	third := asApp(t, c.Node(3))
	execSQL(t, third, "INSERT INTO intake VALUES (3)")
	for _, sql := range []string{
		"ALTER TABLE intake SET LOGGED", "DO 'BEGIN ALTER TABLE intake SET LOGGED; END'", "ALTER TABLE intake ADD n serial, SET LOGGED",
		"BEGIN; ALTER TABLE intake ALTER id TYPE bigint; ALTER TABLE intake RENAME TO other; ALTER TABLE other SET LOGGED; COMMIT",
	} {
		err := sendOnce(t, app, sql)
		require.Equal(t, "0A000", sqlState(err), sql)
		require.ErrorContains(t, err, "has on node 3", sql)
	}
	require.ErrorContains(t, sendOnce(t, app, "CREATE UNLOGGED TABLE later (id int REFERENCES intake)"), "cannot reference an unlogged table")
	execAll(t, app, "ALTER TABLE intake SET UNLOGGED", "ALTER TABLE intake ADD r float8 DEFAULT random(), ALTER id TYPE text USING 'row ' || id")
	for id, conn := range map[int]*pgx.Conn{1: app, 3: third} {
		require.Equal(t, fmt.Sprint("row ", id), one[string](t, conn, "SELECT string_agg(id, ' ') FROM intake"))
	}

	execSQL(t, app, "INSERT INTO intake VALUES ('row 3')")
	execSQL(t, third, "DELETE FROM intake")
	execSQL(t, app, "ALTER TABLE intake SET LOGGED")
	requireOnAll(t, c, "row 1, row 3", "SELECT string_agg(id, ', ' ORDER BY id) FROM intake")
	awaitUnloggedWarning(t, c, "")
}
