package scenario

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

// TestEveryDatabase is one cluster that replicates all databases of its servers.
func TestEveryDatabase(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, AllDatabases: true})
	execAll(t, c.Node(1).Connect(), "CREATE ROLE dev LOGIN CREATEDB", "CREATE ROLE guest LOGIN", "CREATE DATABASE shop")
	t.Run("beside the home", func(t *testing.T) {
		runParts(t, c.In("shop"), []clusterPart{
			{"status and nodes on all", statusOnAll},
			{"outcomes are asked", outcomesAreAsked},
			{"local tables", localTables},
			{"direct connections are read-only", directIsReadOnly},
			{"NOTIFY", notifications},
			{"a publication with mtm's tables is named", publicationIsNamed},
		})
	})
	runParts(t, c, []clusterPart{
		{"a quiet one stays decoded", quietDatabaseStaysDecoded},
		{"created, copied, renamed and dropped", databaseLives},
		{"refusals", databaseRefusals},
		{"template1 has objects", templateHasObjects},
		{"from a session in template1", createdFromTemplate},
		{"a dry run finds missing roles", additionNeedsRoles},
		{"properties", databaseProperties},
		{"an owner's settings", ownersSettingsSpareMtmd},
		{"locks keep to their database", locksKeepToTheirDatabase},
		{"each has its own turn", eachDatabaseHasATurn},
		{"a direct write is reported and repaired", databaseIsRepaired},
		{"no other is taken for the home", otherIsNoHome},
		{"a node is away", databasesWhileAway},
		{"a node dies in an order", databaseOrderDies},
	})
	requireVerified(t, c)
}

func otherIsNoHome(t *testing.T, c *testcluster.Cluster) {
	n := c.Node(3)
	n.StopMtmd()
	_ = c.Dev().StartNode(t.Context(), n.ID, devcluster.Mtmd, "MTM_POSTGRES="+c.In("shop").Node(3).PgURL()) // it may have ended already
	await(t, c, "the refusal", func() error {
		if log, err := os.ReadFile(n.Info().MtmdLog); err != nil || !strings.Contains(string(log), `belongs to "postgres": name that one`) {
			return errors.New("it is not in the log")
		}
		return nil
	})
	n.KillMtmd()
	n.StartMtmd()
	c.WaitOnline()
}

func requireVerified(t testing.TB, c *testcluster.Cluster) {
	t.Helper()
	out, code := mtmctl(t, "verify", "--dev", c.Dev().Dir(), "--quiet")
	require.Zero(t, code, out)
}

// visit runs do in a session that ends with it, for a database with sessions cannot be renamed or dropped.
func visit(t testing.TB, n *testcluster.Node, do func(*pgx.Conn)) {
	t.Helper()
	db, err := n.ConnectErr(t.Context())
	require.NoError(t, err)
	defer func() { _ = db.Close(context.Background()) }()
	do(db)
}

func execVisiting(t testing.TB, n *testcluster.Node, sql ...string) {
	t.Helper()
	visit(t, n, func(db *pgx.Conn) { execAll(t, db, sql...) })
}

// requireOnAll: a query gives want through each gateway.
func requireOnAll(t testing.TB, c *testcluster.Cluster, want, query string) {
	t.Helper()
	for _, n := range c.Nodes() {
		visit(t, n, func(db *pgx.Conn) { require.Equal(t, want, one[string](t, db, query), "node %d: %s", n.ID, query) })
	}
}

const databasesSQL = `SELECT coalesce(string_agg(datname, ' ' ORDER BY datname), '') FROM pg_database WHERE datname !~ '^(template.|postgres|shop)$'`

// awaitDatabases waits until each server has these beside its usual ones, and no hidden one.
func awaitDatabases(t testing.TB, c *testcluster.Cluster, want string) {
	t.Helper()
	for _, n := range c.Nodes() {
		db := n.ConnectPg()
		await(t, c, fmt.Sprintf("the databases of node %d", n.ID), func() error {
			if got := one[string](t, db, databasesSQL); got != want {
				return fmt.Errorf("it has %q, not %q", got, want)
			}
			return nil
		})
	}
}

func databaseLives(t *testing.T, c *testcluster.Cluster) {
	const odd = `Test "of' ü`
	quoted := pgx.Identifier{odd}.Sanitize()
	dev, err := logIn(t, c.In("shop").Node(2), "dev", "")
	require.NoError(t, err)
	execSQL(t, dev, "CREATE DATABASE "+quoted+" CONNECTION LIMIT 50")
	requireOnAll(t, c.In(odd), "dev 50", "SELECT datdba::regrole || ' ' || datconnlimit FROM pg_database WHERE datname = current_database()")
	execVisiting(t, c.In(odd).Node(3), "CREATE ROLE clerk", "CREATE TABLE t (id serial PRIMARY KEY, body oid); ALTER TABLE t OWNER TO clerk",
		"INSERT INTO t (body) VALUES (lo_from_bytea(0, 'first'))")

	execSQL(t, dev, "CREATE DATABASE twin TEMPLATE "+quoted)
	execSQL(t, dev, "ALTER DATABASE "+quoted+" RENAME TO renamed")
	for _, n := range c.In("twin").Nodes() {
		execVisiting(t, n, "INSERT INTO t (body) VALUES (lo_from_bytea(0, 'more'))")
	}
	const bodies = "SELECT string_agg(convert_from(lo_get(body), 'UTF8'), ' ' ORDER BY lo_get(body)) FROM t"
	requireOnAll(t, c.In("twin"), "first more more more", bodies)
	requireOnAll(t, c.In("renamed"), "first", bodies)
	require.Equal(t, "25006", stateOf(t, c.In("twin").Node(1).ConnectPg(), "DELETE FROM t"), "the copy has its guard")

	busy := c.In("twin").Node(3).Connect()
	execAll(t, busy, "BEGIN", "DELETE FROM t")
	admin := c.Node(2).Connect()
	require.Equal(t, "55006", stateOf(t, admin, "DROP DATABASE twin"))
	requireOnAll(t, c, "renamed twin", databasesSQL)
	execAll(t, admin, "DROP DATABASE twin WITH (FORCE)", "DROP DATABASE renamed", "DROP DATABASE IF EXISTS renamed", "DROP ROLE clerk")
	require.Error(t, busy.Ping(t.Context()))
	requireOnAll(t, c, "", databasesSQL)
	requireOnAll(t, c, "2", "SELECT count(*)::text FROM pg_replication_origin WHERE starts_with(roname, 'mtm_database_')")
}

// requireState repeats a statement while PostgreSQL refuses it for sessions in a database: those of mtmd stay for a while after their work.
func requireState(t testing.TB, c *testcluster.Cluster, db *pgx.Conn, want, sql string) {
	t.Helper()
	var got string
	await(t, c, "the end of mtmd's sessions", func() error {
		if got = stateOf(t, db, sql); got == "55006" && want != got {
			return errors.New(sql)
		}
		return nil
	})
	require.Equal(t, want, got, sql)
}

func databaseRefusals(t *testing.T, c *testcluster.Cluster) {
	execAll(t, c.Node(3).ConnectPg(), "SET default_transaction_read_only = off", "CREATE DATABASE only_on_three")
	guest, err := logIn(t, c.Node(1), "guest", "")
	require.NoError(t, err)
	require.Equal(t, "42501", stateOf(t, guest, "CREATE DATABASE mine"))
	require.Equal(t, "42501", stateOf(t, guest, "DROP DATABASE shop"))
	db := c.Node(1).Connect()
	execSQL(t, db, "CREATE DATABASE quiet TEMPLATE template0 ENCODING LATIN1 LOCALE 'C'")
	visit(t, c.In("quiet").Node(2), func(quiet *pgx.Conn) {
		require.Equal(t, mtm.CodeNotSupported, stateOf(t, quiet, `CREATE ROLE U&"r\00F6"`))
		require.Equal(t, mtm.CodeNotSupported, stateOf(t, quiet, `ALTER DATABASE quiet SET search_path = U&"\00F6"`))
	})
	for sql, want := range map[string]string{
		"CREATE DATABASE shop":                                        "42P04",
		"CREATE DATABASE only_on_three":                               "42P04",
		"CREATE DATABASE x TEMPLATE nowhere":                          "3D000",
		"CREATE DATABASE x TEMPLATE postgres":                         "55006",
		"CREATE DATABASE x OWNER nobody":                              "42704",
		"CREATE DATABASE x ALLOW_CONNECTIONS false":                   "55006",
		"CREATE DATABASE x OID 77777":                                 mtm.CodeNotSupported,
		"ALTER ROLE ALL IN DATABASE postgres RESET ALL":               mtm.CodeNotSupported,
		"CREATE DATABASE x nonsense":                                  "42601",
		"CREATE DATABASE mtm_new_0000000000000001":                    "42939",
		"SELECT 1; CREATE DATABASE x":                                 "25001",
		"SELECT 1; ALTER DATABASE quiet RENAME TO y":                  mtm.CodeNotSupported,
		"DROP DATABASE nowhere":                                       "3D000",
		"ALTER DATABASE quiet ALLOW_CONNECTIONS false":                "55006",
		"ALTER DATABASE quiet RESET ALL":                              mtm.CodeNotSupported,
		"DO $$ BEGIN ALTER DATABASE quiet RENAME TO y; END $$":        mtm.CodeNotSupported,
		"ALTER DATABASE quiet SET default_transaction_read_only = on": mtm.CodeNotSupported,
	} {
		requireState(t, c, db, want, sql)
	}
	execSQL(t, db, "CREATE FUNCTION run(text) RETURNS void LANGUAGE plpgsql AS 'BEGIN EXECUTE $1; END'")
	for _, change := range []string{"quiet SET work_mem = 999", "quiet RESET ALL", "quiet RENAME TO y", "quiet OWNER TO dev", "postgres CONNECTION LIMIT 77"} {
		requireState(t, c, db, mtm.CodeNotSupported, "SELECT run('ALTER DATABASE "+change+"')")
	}
	require.Equal(t, mtm.CodeNotSupported, stateOf(t, c.In("only_on_three").Node(3).Connect(), "SELECT 1; DROP DATABASE quiet"))
	execAll(t, c.Node(3).Connect(), `GRANT CREATE ON DATABASE Only_On_Three, "quiet"TO guest`, "REVOKE ALL ON DATABASE only_on_three FROM guest",
		"ALTER ROLE guest IN DATABASE only_on_three SET geqo = off")
	requireOnAll(t, c, "true", "SELECT has_database_privilege('guest', 'quiet', 'CREATE')::text")
	execSQL(t, db, "DROP DATABASE quiet")
	execSQL(t, c.Node(3).Connect(), "DROP DATABASE only_on_three WITH (FORCE)")
	awaitDatabases(t, c, "")
}

func databaseProperties(t *testing.T, c *testcluster.Cluster) {
	const properties = `SELECT concat_ws(' ', datdba::regrole, datconnlimit, datistemplate, shobj_description(oid, 'pg_database'), has_database_privilege('guest', oid, 'CREATE'),
		(SELECT string_agg(c, ' ' ORDER BY c) FROM pg_db_role_setting, unnest(setconfig) c WHERE setdatabase = d.oid)) FROM pg_database d WHERE datname = 'tuned'`
	home, beside := c.Node(1).Connect(), c.In("shop").Node(2).Connect()
	execAll(t, home, "CREATE DATABASE tuned", "ALTER DATABASE tuned SET search_path = a, \"B c\"", "ALTER DATABASE tuned OWNER TO dev")
	execAll(t, beside, "SET work_mem = '7MB'", "ALTER DATABASE tuned SET work_mem FROM CURRENT", "ALTER DATABASE tuned IS_TEMPLATE true CONNECTION LIMIT 70",
		"BEGIN", "ALTER DATABASE tuned SET jit = off", "ROLLBACK",
		"DO $$ BEGIN GRANT CREATE ON DATABASE tuned TO guest; COMMENT ON DATABASE tuned IS 'noted'; ALTER ROLE guest IN DATABASE tuned SET geqo = off; END $$")
	requireOnAll(t, c, `dev 70 t noted t geqo=off search_path=a, "B c" work_mem=7MB`, properties)

	execVisiting(t, c.In("tuned").Node(3), "ALTER DATABASE tuned SET default_transaction_read_only = on")
	requireOnAll(t, c.In("tuned"), "on", "SHOW transaction_read_only")
	execVisiting(t, c.In("tuned").Node(1), "SET default_transaction_read_only = off", "ALTER DATABASE tuned RESET ALL", "ALTER DATABASE tuned IS_TEMPLATE false")
	requireOnAll(t, c.In("tuned"), "off", "SHOW transaction_read_only")
	requireOnAll(t, c, "dev 70 f noted t geqo=off", properties)

	execAll(t, beside, "ALTER DATABASE postgres SET vacuum_cost_page_hit = 3", "ALTER DATABASE template1 SET vacuum_cost_page_hit = 4")
	requireOnAll(t, c, "3", "SHOW vacuum_cost_page_hit")
	require.Equal(t, "1", one[string](t, c.In("template1").Node(1).ConnectPg(), "SHOW vacuum_cost_page_hit"), "that one is not replicated")
	execAll(t, beside, "ALTER DATABASE postgres RESET vacuum_cost_page_hit", "ALTER DATABASE template1 RESET ALL", "DROP DATABASE tuned")
}

func locksKeepToTheirDatabase(t *testing.T, c *testcluster.Cluster) {
	const try = "SELECT pg_try_advisory_lock(4711)"
	shop := c.In("shop")
	require.True(t, one[bool](t, shop.Node(1).Connect(), try))
	require.False(t, one[bool](t, shop.Node(2).Connect(), try))
	require.True(t, one[bool](t, c.Node(2).Connect(), try))

	for _, in := range []*testcluster.Cluster{c, shop} {
		execAll(t, in.Node(1).Connect(), "CREATE TABLE locked (id int PRIMARY KEY)", "INSERT INTO locked VALUES (1)", "CREATE INDEX CONCURRENTLY ON locked (id)")
	}
	execAll(t, shop.Node(1).Connect(), "BEGIN", "LOCK TABLE locked")
	require.Equal(t, "55P03", stateOf(t, shop.Node(3).Connect(), "BEGIN; LOCK TABLE locked NOWAIT"))
	execSQL(t, c.Node(3).Connect(), "BEGIN; LOCK TABLE locked NOWAIT; UPDATE locked SET id = 2; COMMIT")

	const holders = "SELECT string_agg(node || database, ' ' ORDER BY node) FROM mtm.locks WHERE "
	require.Equal(t, "1shop 2postgres", one[string](t, c.Node(3).Connect(), holders+"locktype = 'advisory' AND object ~ '4711'"))
	execSQL(t, shop.Node(1).Connect(), "CREATE TABLE scanned ()")
	execAll(t, shop.Node(2).Connect(), "BEGIN", "TABLE scanned")
	require.Equal(t, "2shop", one[string](t, shop.Node(3).Connect(), holders+"object = 'public.scanned'"))
	require.Equal(t, 1, one[int](t, shop.Node(1).Connect(), "SELECT count(*) FROM mtm.list_locks() WHERE object = 'public.scanned'"))
}

func eachDatabaseHasATurn(t *testing.T, c *testcluster.Cluster) {
	const bump = "UPDATE counted SET n = n + 1"
	shop := c.In("shop")
	for _, in := range []*testcluster.Cluster{c, shop} {
		execSQL(t, in.Node(1).Connect(), "CREATE TABLE counted (id int PRIMARY KEY, n int); INSERT INTO counted VALUES (1, 0); GRANT ALL ON counted TO guest")
	}
	begin := func(n *testcluster.Node) *pgx.Conn {
		db := connectAs(t, n, "guest", map[string]string{"mtm.turns": "strict"}, nil)
		execSQL(t, db, "BEGIN")
		return db
	}
	home, holder, later, viewer := begin(c.Node(1)), begin(shop.Node(2)), begin(shop.Node(3)), c.Node(3).Connect()
	execSQL(t, home, bump)
	execSQL(t, holder, bump)
	require.Equal(t, "1postgres 2shop", one[string](t, viewer, "SELECT string_agg(node || database, ' ' ORDER BY node) FROM mtm.locks WHERE locktype = 'turn' AND granted"))
	done := inBackground(t, later, bump)
	awaitWriter(t, c, shop.Node(1).Connect(), later, holder, forRow)
	execSQL(t, holder, "COMMIT")
	require.NoError(t, <-done)
	execSQL(t, later, "COMMIT")
	execSQL(t, home, "COMMIT")
	require.Equal(t, 2, one[int](t, holder, "SELECT n FROM counted"))
}

func databaseIsRepaired(t *testing.T, c *testcluster.Cluster) {
	const incident = `in database \"stray\"`
	c.ExcuseIncidents(incident)
	execSQL(t, c.Node(1).Connect(), "CREATE DATABASE stray")
	stray := c.In("stray")
	execVisiting(t, stray.Node(1), "CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (1)")
	execSQL(t, stray.Node(2).ConnectPg(), "BEGIN READ WRITE; INSERT INTO t VALUES (2); COMMIT")
	execSQL(t, c.In("template1").Node(3).ConnectPg(), "ALTER ROLE dev IN DATABASE stray SET geqo = off")
	c.Node(2).WaitFor("the incident", func(s testcluster.Status) bool { return strings.Contains(string(s.Raw), incident) })

	c.Node(1).WaitFor("its commits", func(s testcluster.Status) bool {
		return strings.Contains(string(s.Raw), `{"name":"stray","committed":2,"failed":0}`)
	})
	require.Contains(t, metricsOf(t, c.Node(1)), `mtm_database_commits_total{database="stray",outcome="committed"} 2`)

	verify := []string{"verify", "--dev", c.Dev().Dir(), "--quiet", "--settle", "200ms"}
	out, code := mtmctl(t, verify...)
	require.Equal(t, 5, code, out)
	require.Contains(t, out, `"stray"`)
	out, code = mtmctl(t, append(verify, "--repair-from", "1", "--yes")...)
	require.Zero(t, code, out)
	requireOnAll(t, stray, "1", "SELECT sum(id)::text FROM t")
	requireVerified(t, c)

	drifted := func() bool { // as the status would warn, some looks later
		const digest = "SELECT mtm.shared_digests() ->> 'the replicated databases'"
		return one[string](t, c.Node(1).ConnectPg(), digest) != one[string](t, c.Node(2).ConnectPg(), digest)
	}
	require.False(t, drifted())
	direct := c.Node(2).ConnectPg()
	execSQL(t, direct, "SET default_transaction_read_only = off")
	await(t, c, "the end of its slot", func() error {
		_, err := direct.Exec(t.Context(), "DROP DATABASE stray WITH (FORCE)")
		return err
	})
	require.True(t, drifted())
	require.Equal(t, "3D000", stateOf(t, c.Node(1).Connect(), "REVOKE ALL ON DATABASE stray FROM PUBLIC"), "it is replicated, so no node may skip it")
	require.Equal(t, mtm.CodeSerialization, stateOf(t, stray.Node(1).Connect(), "DELETE FROM t"))
	execSQL(t, c.Node(1).Connect(), "DROP DATABASE stray WITH (FORCE)")
	require.False(t, drifted())
}

// databasesWhileAway: recovery has one order for all databases, so a role exists before what it owns in another.
func databasesWhileAway(t *testing.T, c *testcluster.Cluster) {
	home := c.Node(1).Connect()
	execAll(t, home, "CREATE DATABASE before", "CREATE TABLE steps (n int PRIMARY KEY)")
	execVisiting(t, c.In("before").Node(1), "CREATE TABLE steps (n int PRIMARY KEY)", "INSERT INTO steps VALUES (0)")
	c.Node(3).Kill()
	awaitWithout(c.Node(1), c.Node(3))
	awaitWithout(c.Node(2), c.Node(3))

	execAll(t, home, "CREATE DATABASE during TEMPLATE before", "CREATE DATABASE passing", "CREATE ROLE newcomer")
	execVisiting(t, c.In("passing").Node(2), "CREATE TABLE lost (n int)", "INSERT INTO lost VALUES (1)")
	visit(t, c.In("during").Node(2), func(during *pgx.Conn) {
		execSQL(t, during, "ALTER TABLE steps OWNER TO newcomer")
		visit(t, c.In("before").Node(1), func(before *pgx.Conn) {
			for n := 1; n <= 30; n++ {
				execSQL(t, []*pgx.Conn{home, during, before}[n%3], "INSERT INTO steps VALUES ($1)", n)
			}
		})
	})
	visit(t, c.In("during").Node(1), func(during *pgx.Conn) { // none of these may reach mtmd's own sessions
		execAll(t, during, "ALTER DATABASE during SET role = dev", "ALTER DATABASE during SET local_preload_libraries = 'nowhere'",
			"ALTER DATABASE during SET exit_on_error = on", "UPDATE steps SET n = n", "ALTER DATABASE during RESET ALL")
	})
	execAll(t, home, "DROP DATABASE passing", "ALTER DATABASE before RENAME TO passing", "ALTER DATABASE passing SET work_mem = '9MB'")
	c.Node(3).StartPostgres()
	direct := c.Node(3).ConnectPg()
	execAll(t, direct, "SET default_transaction_read_only = off", "CREATE DATABASE during") // in the way of its recovery
	c.Node(3).StartMtmd()
	c.Node(3).WaitFor("its recovery to fail", func(s testcluster.Status) bool { return s.Status == "catchup" || s.Status == "recovery" })
	_, err := c.In("passing").Node(3).ConnectErr(t.Context())
	require.Equal(t, mtm.CodeCannotConnect, sqlState(err), "a client goes on to the next host")
	execSQL(t, direct, "DROP DATABASE during")
	whole(t, c)
	_, err = c.In("before").Node(3).ConnectErr(t.Context())
	require.Equal(t, "3D000", sqlState(err))

	const steps = "SELECT concat_ws(' ', sum(n), min(relowner::regrole::text), current_setting('work_mem')) FROM steps, pg_class WHERE relname = 'steps'"
	requireOnAll(t, c, "165 postgres 4MB", steps)
	requireOnAll(t, c.In("during"), "145 newcomer 4MB", steps)
	requireOnAll(t, c.In("passing"), "155 postgres 9MB", steps)
	execAll(t, c.Node(3).Connect(), "DROP DATABASE passing", "DROP DATABASE during")
	awaitDatabases(t, c, "")
}

// databaseOrderDies: the origin of a CREATE DATABASE dies, or another node does. The database is on all nodes or on none, and nothing hidden is left.
func databaseOrderDies(t *testing.T, c *testcluster.Cluster) {
	for _, death := range []struct {
		node int
		at   string
	}{{1, "database-arranged"}, {2, "database-arranged"}, {1, "accept-persisted"}, {2, "vote-persisted"}} {
		n := c.Node(death.node)
		n.StopMtmd()
		require.NoError(t, c.Dev().StartNode(t.Context(), n.ID, devcluster.Mtmd, "MTM_FAIL_AT="+death.at))
		whole(t, c)
		_, err := c.Node(1).Connect().Exec(t.Context(), "CREATE DATABASE fragile")
		n.WaitMtmdGone()
		n.StartMtmd()
		whole(t, c)
		requireNonePrepared(t, c)
		there := one[bool](t, c.Node(3).Connect(), "SELECT EXISTS (SELECT FROM pg_database WHERE datname = 'fragile')")
		require.Contains(t, []fate{unknown, map[bool]fate{true: committed, false: nowhere}[there]}, fateOf(err, false), "%v: %v", death, err)
		if there {
			execVisiting(t, c.In("fragile").Node(n.ID), "CREATE TABLE t AS SELECT 'works' AS word")
			requireOnAll(t, c.In("fragile"), "works", "TABLE t")
			execSQL(t, c.Node(3).Connect(), "DROP DATABASE fragile")
		}
		awaitDatabases(t, c, "")
	}
}
