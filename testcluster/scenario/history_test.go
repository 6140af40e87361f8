package scenario

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/pg/xidskip"
	"mtm/sql/schema"
	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

// hasHistory keeps the other tests from running on nodes that are alike.
func hasHistory(t *testing.T, c *testcluster.Cluster) {
	each := func(sql string) (all []string) {
		for _, n := range c.Nodes() {
			all = append(all, one[string](t, n.Connect(), sql))
		}
		return all
	}
	require.Equal(t, []string{"1", "0", "1"}, each("SELECT (("+xidskip.NextSQL+") >> 32)::text"))
	require.Equal(t, []string{"1", "2", "1"}, each("SELECT substr(pg_walfile_name(pg_current_wal_lsn()), 8, 1)"))
	require.Equal(t, []string{"1", "2", "3"}, each("SELECT ('aged.parent'::regclass::int / 100000)::text"))
	require.Equal(t, []string{"3", "3", "2"}, each("SELECT attnum::text FROM pg_attribute WHERE attrelid = 'aged.parent'::regclass AND attname = 'kept'"))
	require.Equal(t, "01/02/2000 08:00:00 PST", each("SELECT '2000-02-01 00:00+00'::timestamptz::text")[0])
}

// leaderSession waits for a session through n.
func leaderSession(t *testing.T, c *testcluster.Cluster, n *testcluster.Node) (db *pgx.Conn) {
	t.Helper()
	await(t, c, "a session", func() (err error) {
		db, err = n.ConnectErr(t.Context())
		return err
	})
	t.Cleanup(func() { _ = db.Close(t.Context()) })
	return db
}

func switchOver(t *testing.T, c *testcluster.Cluster, to int) {
	t.Helper()
	await(t, c, "a switchover", func() error {
		if out, code := mtmctl(t, "switchover", fmt.Sprint(to), "--dev", c.Dev().Dir()); code != 0 {
			return errors.New(out)
		}
		return nil
	})
}

// TestNodeOfAnEarlierEpoch is warned of, takes over if no other can, and reaches the leader's epoch with its data.
func TestNodeOfAnEarlierEpoch(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Nodes: 2, Referee: true})
	old, young := c.Node(1), c.Node(2)
	const write = "INSERT INTO written DEFAULT VALUES RETURNING xid::text::int8"
	operate(t, c, "route", "leader")
	execSQL(t, leaderSession(t, c, young), "CREATE TABLE written (xid xid8 PRIMARY KEY DEFAULT pg_current_xact_id())")
	advised := func() (target string) {
		await(t, c, "a warning", func() error {
			out, _ := mtmctl(t, "status", "--dev", c.Dev().Dir())
			match := regexp.MustCompile(`mtmctl skip-xids (\d+)`).FindStringSubmatch(out)
			if match == nil {
				return errors.New(out)
			}
			target = match[1]
			return nil
		})
		return target
	}
	advised()
	out, code := mtmctl(t, "check", "--dev", c.Dev().Dir())
	require.Equal(t, 1, code, out)
	require.Contains(t, out, "far behind the leader's")

	old.KillMtmd()
	young.WaitFor("it goes on alone", func(s testcluster.Status) bool { return len(s.GenMembers) == 1 })
	require.Less(t, one[int64](t, leaderSession(t, c, young), write), int64(1<<32))
	old.StartMtmd()
	c.WaitOnline()
	require.Contains(t, operate(t, c, "events"), "transaction IDs have gone back")
	switchOver(t, c, 1)

	skip := []string{"skip-xids", advised(), "--yes"}
	out, code = mtmctl(t, append(skip, "--dev", c.Dev().Dir(), "--dev-node", "2")...)
	require.Equal(t, 4, code, "the server runs: %s", out)
	young.Stop()
	out, code = mtmctl(t, append(skip, "--pg-data", young.Info().PgData)...)
	require.Zero(t, code, out)
	young.Start()
	c.WaitOnline()
	before := one[int64](t, leaderSession(t, c, old), write)
	switchOver(t, c, 2)
	require.Greater(t, one[int64](t, leaderSession(t, c, old), write), before)
	require.Equal(t, 3, one[int](t, young.ConnectPg(), "SELECT count(*) FROM written"))
	require.NotContains(t, operate(t, c, "status"), "far behind")
	requireVerified(t, c)
}

// TestCopyStartsInItsDonorsEpoch by itself in a dev cluster. For another server, add-node and setup tell how.
func TestCopyStartsInItsDonorsEpoch(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Nodes: 2, NoInit: true})
	const next = 7<<32 + 4_000_000_000
	donor := c.Node(1)
	donor.Stop()
	require.NoError(t, xidskip.Server{Data: donor.Info().PgData}.AsLastStarted().To(t.Context(), next))
	donor.Start()
	target := []string{"--cluster", c.Dev().Name(), "--cert-dir", c.Dev().Dir() + "/certs", "--node", "1=" + donor.Info().Peer}
	added, err := c.Dev().AddNode(t.Context(), devcluster.AddOptions{NoJoin: true})
	require.NoError(t, err)
	require.InDelta(t, next, one[int64](t, c.Node(added).ConnectPg(), xidskip.NextSQL), 100_000)

	out, code := mtmctl(t, append([]string{"init-cluster"}, target...)...)
	require.Zero(t, code, out)
	for id, behind := range map[int]bool{2: true, added: false} {
		out, code = mtmctl(t, append([]string{"add-node", fmt.Sprint(id, "=", c.Node(id).Info().Peer), "--dry-run"}, target...)...)
		require.Zero(t, code, out)
		require.Equal(t, behind, strings.Contains(out, "setup --next-xid"), out)
		out = operate(t, c, "setup", "--dev-node", fmt.Sprint(id), "--next-xid", fmt.Sprint(next), "--dry-run")
		require.Equal(t, behind, strings.Contains(out, fmt.Sprint("skip-xids ", next)), out)
	}
}

const unloggedTables = `CREATE UNLOGGED TABLE login (id int PRIMARY KEY); CREATE UNLOGGED TABLE "cart %s" (id int REFERENCES login);
	CREATE TABLE heir () INHERITS (login); CREATE UNLOGGED TABLE own (id int); SELECT mtm.make_table_local('own');
	CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''fired''; END';
	CREATE TRIGGER refuse BEFORE DELETE OR TRUNCATE ON login EXECUTE FUNCTION refuse(); ALTER TABLE login ENABLE ALWAYS TRIGGER refuse;
	INSERT INTO heir VALUES (1); INSERT INTO own VALUES (1);
	CREATE FUNCTION audit() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.own VALUES (2); END';
	CREATE EVENT TRIGGER audit ON ddl_command_end WHEN TAG IN ('ALTER TABLE') EXECUTE FUNCTION audit(); ALTER EVENT TRIGGER audit ENABLE ALWAYS`

func TestUnloggedRowsLastForOneTerm(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Route: schema.RouteLeader, AllDatabases: true})
	switchOver(t, c, 1)
	first, shop, apart := c.Node(1), c.In("shop").Node(1), c.In("apart").Node(1)
	execAll(t, first.Connect(), "CREATE DATABASE shop", "CREATE DATABASE apart", "ALTER DATABASE apart SET mtm.route = local")
	const fill = `INSERT INTO login VALUES (1); INSERT INTO "cart %s" VALUES (1)`
	has := func(want int, why string, nodes ...*testcluster.Node) {
		t.Helper()
		for _, n := range nodes {
			got := one[[]int](t, leaderSession(t, c, n), `SELECT ARRAY[(SELECT count(*) FROM ONLY login), (SELECT count(*) FROM "cart %s"),
				(SELECT count(*) FROM heir), (SELECT count(*) FROM own), (SELECT count(*) FROM pg_trigger WHERE tgname = 'refuse' AND tgenabled = 'A')]`)
			require.Equal(t, []int{want, want, 1, 1, 1}, got, why)
		}
	}
	for _, n := range []*testcluster.Node{first, shop, apart} {
		execAll(t, n.Connect(), unloggedTables, fill)
	}

	operate(t, c, "pause")
	first.Stop()
	first.Start()
	c.WaitOnline()
	operate(t, c, "resume")
	has(1, "it has stayed the leader", first, shop)

	reader, writer := first.ConnectPg(), first.ConnectPg()
	sendEach(t, reader, "BEGIN", "TABLE login")
	sendEach(t, writer, "BEGIN READ WRITE", `UPDATE "cart %s" SET id = 1`)
	switchOver(t, c, 2)
	switchOver(t, c, 1)
	has(0, "after a switchover", first, shop)
	sendEach(t, reader, "COMMIT")

	execSQL(t, first.Connect(), fill)
	execSQL(t, shop.Connect(), fill)
	first.KillMtmd()
	leaderSession(t, c, c.Node(2))
	first.StartMtmd()
	c.WaitOnline()
	switchOver(t, c, 1)
	has(0, "after a failover", first, shop)
	has(1, "it has many writers", apart)

	execAll(t, first.Connect(), "ALTER DATABASE shop SET mtm.route = leader", fill)
	execSQL(t, shop.Connect(), fill)
	out, code := mtmctl(t, "route", "local", "--dev", c.Dev().Dir())
	require.NotZero(t, code)
	require.Contains(t, out, `the main database has unlogged tables, whose rows are not replicated: public."cart %s", public.login.`)
	execAll(t, first.Connect(), "ALTER EVENT TRIGGER audit DISABLE", "ALTER TABLE login SET LOGGED", `ALTER TABLE "cart %s" SET LOGGED`)
	operate(t, c, "route", "local")
	switchOver(t, c, 2)
	switchOver(t, c, 1)
	has(0, "the database has one writer", shop)
	has(1, "the cluster has many", first)
	requireVerified(t, c)
}
