package scenario

import (
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/sql/schema"
	"mtm/testcluster"
)

// These tests have an ordinary role's code misbehave on one healthy node.

// hookSQL makes hook(int), which runs the statement that the node's own local table holds, if any.
const hookSQL = `CREATE TABLE orders (statement text); SELECT mtm.make_table_local('orders');
	CREATE FUNCTION obey() RETURNS void LANGUAGE plpgsql AS $$ BEGIN EXECUTE coalesce((SELECT statement FROM public.orders), ''); END $$;
	CREATE FUNCTION hook(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN PERFORM public.obey(); RETURN n; END $$`

// hooked is a cluster in which the role app has hook.
type hooked struct {
	c            *testcluster.Cluster
	app, onThree *pgx.Conn
}

// order has hook run a statement on node 3 until the test ends.
func (h hooked) order(t *testing.T, statement string) {
	t.Helper()
	h.forget(t)
	_, err := h.onThree.Exec(t.Context(), "INSERT INTO orders VALUES ($1)", statement)
	require.NoError(t, err)
}

func (h hooked) forget(t *testing.T) { execSQL(t, h.onThree, "DELETE FROM orders") }

func raise(code string) string {
	return fmt.Sprintf(`DO $$ BEGIN RAISE 'could not read block 0 in file "base/1/1259"' USING ERRCODE = '%s'; END $$`, code)
}

func TestAUsersCodeExcludesNoNode(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	admin := c.Node(1).Connect()
	execAll(t, admin, "CREATE ROLE app LOGIN", "GRANT CREATE ON SCHEMA public TO app")
	h := hooked{c, connectAs(t, c.Node(1), "app", nil, nil), connectAs(t, c.Node(3), "app", nil, nil)}
	execAll(t, h.app, hookSQL, "CREATE TABLE t (id int PRIMARY KEY)", "CREATE INDEX ON t (hook(id))", "CREATE TABLE plain (id int PRIMARY KEY)")
	generation := one[int64](t, admin, "SELECT gen_num FROM mtm.status()")
	for _, way := range []struct {
		name string
		run  func(*testing.T, hooked)
	}{
		{"it raises any error", raisesAnyError},
		{"it is in any place", failsInAnyPlace},
		{"it removes a row that the transaction changes next", removesTheNextRow},
		{"it is an object or a value that differs between healthy nodes", differsOnOneNode},
		{"it ends its own REINDEX", endsAReindex},
		{"it is slow", isSlowOnOneNode},
		{"it hangs, and catches the cancel", hangsOnOneNode},
	} {
		require.True(t, t.Run(way.name, func(t *testing.T) {
			way.run(t, h)
			h.forget(t)
			require.Equal(t, generation, one[int64](t, admin, "SELECT gen_num FROM mtm.status()"))
		}))
	}
	requireNonePrepared(t, c)
	c.RequireEqual()
	t.Run("recovery names it", func(t *testing.T) { stopsRecovery(t, h) })
}

// refused requires that node 3 fails the statements, and that the client is told so.
func (h hooked) refused(t *testing.T, sql string) error {
	t.Helper()
	db := connectAs(t, h.c.Node(1), "app", nil, nil) // some failures end a session that has run dynamic SQL
	_, err := db.Exec(t.Context(), sql)
	require.NoError(t, db.Close(t.Context()))
	require.Error(t, err, sql)
	require.Regexp(t, `node 3|Nodes \{3\}`, detailOf(err), "%s: %v", sql, err)
	return err
}

func raisesAnyError(t *testing.T, h hooked) {
	for _, code := range []string{"P0002", "23505", "XX001", "XX002", "58030", "58P01", "53100", "53200", "57P01", "08006"} {
		h.order(t, raise(code))
		_ = h.refused(t, "BEGIN; INSERT INTO t VALUES (1); COMMIT")
	}
	h.order(t, raise("P0002"))
	await(t, h.c, "a warning that names the function", func() error {
		require.Equal(t, "P0002", sqlState(h.refused(t, "INSERT INTO t VALUES (1)")))
		return checkMatches(t, h.c, `node 3: could not apply other nodes' commits.*runs function public.hook\(integer\)`)
	})
}

func failsInAnyPlace(t *testing.T, h hooked) {
	execAll(t, h.app, "CREATE TABLE parent (id int PRIMARY KEY)", "INSERT INTO parent VALUES (1)", "CREATE INDEX ON parent ((id + hook(1)))",
		"CREATE TABLE child (id int REFERENCES parent)",
		"CREATE TABLE counted (id int PRIMARY KEY)", "INSERT INTO counted VALUES (1)", "CREATE STATISTICS s ON (id + hook(1)) FROM counted",
		"CREATE TABLE parts (id int) PARTITION BY LIST (hook(id))", "CREATE TABLE part PARTITION OF parts FOR VALUES IN (1)",
		"CREATE TABLE emptied (id int PRIMARY KEY)")
	leaveUnlogged(t, h.c.Node(1), "app", "CREATE UNLOGGED TABLE follower (id int REFERENCES emptied); CREATE INDEX ON follower ((id + hook(1)))")
	h.order(t, raise("XX001"))
	for _, sql := range []string{
		"INSERT INTO child VALUES (1)", "UPDATE counted SET id = 2", "INSERT INTO parts VALUES (1)", "TRUNCATE emptied CASCADE",
		"BEGIN; SELECT FROM parent FOR UPDATE; INSERT INTO plain VALUES (9); COMMIT",
		"BEGIN; INSERT INTO t VALUES (1); PREPARE TRANSACTION 'x'",
		"BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO t VALUES (1); COMMIT",
		"CREATE INDEX ON plain ((id + hook(1)))",
	} {
		require.Equal(t, "XX001", sqlState(h.refused(t, sql)), sql)
	}
}

func removesTheNextRow(t *testing.T, h hooked) {
	execSQL(t, h.app, "INSERT INTO plain VALUES (1)")
	h.order(t, "DELETE FROM public.plain")
	await(t, h.c, "a warning that names the table", func() error {
		_ = h.refused(t, "BEGIN; INSERT INTO t VALUES (1); UPDATE plain SET id = 2; COMMIT")
		return checkMatches(t, h.c, `node 3: could not apply other nodes' commits.*"plain"`)
	})
}

func differsOnOneNode(t *testing.T, h hooked) {
	_, err := h.onThree.Exec(t.Context(), "CREATE STATISTICS pg_temp.s ON (id + 1 / 0) FROM plain")
	require.ErrorContains(t, err, "cannot depend on temporary")

	// Only nodes 1 and 2 have the schema.
	for _, n := range h.c.Nodes()[:2] {
		pg := writableDirectly(t, n)
		execSQL(t, pg, "CREATE SCHEMA only_here")
		defer execSQL(t, pg, "DROP SCHEMA only_here")
	}
	execAll(t, h.app, "CREATE TYPE schemas AS RANGE (subtype = regnamespace)", "CREATE TABLE ranged (r schemas)", "CREATE TABLE named (n regnamespace)")
	for _, sql := range []string{"INSERT INTO ranged VALUES ('[only_here,only_here]')", "INSERT INTO named VALUES ('only_here')"} {
		require.Equal(t, "3F000", sqlState(h.refused(t, sql)), sql)
	}

	// Node 3 compresses the value with lz4, and the others with pglz. So only there it is too long for the index.
	execAll(t, h.app, "CREATE TABLE long (id int PRIMARY KEY, v text, indexed bool)", "CREATE INDEX ON long (v) WHERE indexed")
	execAll(t, h.onThree, "SET default_toast_compression = lz4",
		"INSERT INTO long SELECT 1, string_agg(left(md5((hashint4(n) & 31)::text), 4), '') FROM generate_series(1, 1500) n")
	require.Equal(t, "54000", sqlState(h.refused(t, "UPDATE long SET indexed = true")))
}

// endsAReindex leaves an index on node 3 that is invalid, but unique.
func endsAReindex(t *testing.T, h hooked) {
	execAll(t, h.app, "CREATE TABLE rebuilt (id int)", "CREATE UNIQUE INDEX once ON rebuilt (id)")
	pg, rebuilder := h.c.Node(3).ConnectPg(), connectAs(t, h.c.Node(3), "app", nil, nil)
	const invalid = "SELECT count(*)::text FROM pg_index WHERE indrelid = 'rebuilt'::regclass AND indisready AND NOT indisvalid"
	execAll(t, h.onThree, "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT count(*) FROM pg_class")
	ended := execLater(t, rebuilder, "REINDEX INDEX CONCURRENTLY once")
	awaitRows(t, h.c, pg, invalid, "1")
	execSQL(t, pg, "SELECT pg_terminate_backend(pid) FROM pg_stat_progress_create_index")
	require.Error(t, <-ended)
	execSQL(t, h.onThree, "ROLLBACK")
	awaitRows(t, h.c, pg, invalid, "0")

	// Until it is dropped, such an index may refuse a row.
	direct := writableDirectly(t, h.c.Node(3))
	execAll(t, h.app, "DROP INDEX once", "INSERT INTO rebuilt VALUES (1)")
	execAll(t, direct, "CREATE UNIQUE INDEX leftover ON rebuilt (id)", "UPDATE pg_index SET indisvalid = false WHERE indexrelid = 'leftover'::regclass")
	require.Equal(t, "23505", sqlState(h.refused(t, "INSERT INTO rebuilt VALUES (1)")))
	execSQL(t, direct, "DROP INDEX leftover")
}

// isSlowOnOneNode delays all commits for longer than the latency of a member is sampled.
func isSlowOnOneNode(t *testing.T, h hooked) {
	h.order(t, "SELECT pg_sleep(1)")
	for id := range 7 {
		execSQL(t, h.app, fmt.Sprintf("INSERT INTO t VALUES (%d)", 100+id))
	}
}

func hangsOnOneNode(t *testing.T, h hooked) {
	h.order(t, "DO $$ BEGIN LOOP BEGIN PERFORM pg_sleep(3600); EXCEPTION WHEN query_canceled THEN END; END LOOP; END $$")
	require.Equal(t, "40001", sqlState(h.refused(t, "BEGIN; INSERT INTO t VALUES (1); COMMIT")))
	awaitRows(t, h.c, h.c.Node(3).ConnectPg(), "SELECT count(*)::text FROM pg_stat_activity WHERE wait_event = 'PgSleep'", "0")
	execSQL(t, h.c.Node(2).Connect(), "INSERT INTO plain VALUES (50)")
}

func stopsRecovery(t *testing.T, h hooked) {
	c, three := h.c.For(t), h.c.Node(3)
	h.order(t, raise("P0002"))
	three.KillMtmd()
	execSQL(t, h.app, "INSERT INTO t VALUES (1)")
	three.StartMtmd()
	const named = `node 3: recovery stops at a user's function.*table "?public"?\."?t"? runs function public.hook\(integer\): `
	awaitCheck(t, c, named+`.*P0002`)

	pg := writableDirectly(t, three)
	execSQL(t, pg, "UPDATE orders SET statement = 'SELECT pg_sleep(3600)'")
	awaitCheck(t, c, named+`process \d+ still applies`)
	execAll(t, pg, "DELETE FROM orders", "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep'")
	c.WaitOnline()
	c.RequireEqual()
}

func TestAUsersCodeMovesNoLeader(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Route: schema.RouteLeader})
	admin := c.Node(1).Connect()
	execAll(t, admin, "CREATE ROLE app LOGIN", "GRANT CREATE ON SCHEMA public TO app")
	leader, app := servedBy(t, admin), connectAs(t, c.Node(1), "app", nil, nil)
	pg := c.Node(leader).ConnectPg()
	sessions := func() int { return one[int](t, pg, "SELECT sum(sessions)::int FROM pg_stat_database") }
	before := sessions()

	// An index function reads the index that is being built, which has no page yet.
	for _, kind := range []string{"TEMP", "UNLOGGED", ""} {
		table := "t" + kind
		execAll(t, app, fmt.Sprintf("CREATE %s TABLE %s (a int PRIMARY KEY)", kind, table), "INSERT INTO "+table+" VALUES (1)",
			fmt.Sprintf("CREATE FUNCTION read_%s(v int) RETURNS bigint IMMUTABLE LANGUAGE plpgsql SET search_path = public AS "+
				"'BEGIN RETURN (SELECT count(*) FROM %[1]s WHERE a = v); END'", table))
		_, err := app.Exec(t.Context(), fmt.Sprintf("CREATE INDEX ON %s (read_%[1]s(a))", table))
		require.Equal(t, "XX001", sqlState(err), "%v", err)
	}
	await(t, c, "the end of the checks", func() error {
		if sessions() < before+2 || one[bool](t, pg, "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE application_name = 'mtm_selfcheck')") {
			return errors.New("they have not both ended")
		}
		return nil
	})
	out, _ := mtmctl(t, "check", "--dev", c.Dev().Dir())
	require.NotContains(t, out, "statements of its clients fail")
	require.Equal(t, leader, servedBy(t, admin))
}
