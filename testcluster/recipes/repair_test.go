package recipes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"mtm/admin"
	"mtm/internal/network/cert"
	"mtm/internal/testutil/testsize"
	"mtm/logrep"
	"mtm/logrep/rowsync"
	"mtm/testcluster"
)

const repairSchema = `
CREATE TABLE orders (id int PRIMARY KEY, code text UNIQUE, note text);
INSERT INTO orders SELECT g, 'c' || g, 'n' FROM generate_series(1, 5) g;
CREATE TABLE lines (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, of int REFERENCES orders ON DELETE CASCADE, n int, twice int GENERATED ALWAYS AS (2 * n) STORED);
INSERT INTO lines (of, n) SELECT g, g FROM generate_series(1, 5) g;
CREATE TABLE bag (j json, p point);
INSERT INTO bag VALUES ('{}', '(1,2)'), ('{}', '(1,2)'), ('{}', '(1,2)'), (NULL, NULL), ('[ 1]', NULL);
CREATE TABLE nothing (); INSERT INTO nothing DEFAULT VALUES;
CREATE TABLE parted (id int PRIMARY KEY, side int) PARTITION BY RANGE (id);
CREATE TABLE low PARTITION OF parted FOR VALUES FROM (0) TO (10); CREATE TABLE high PARTITION OF parted DEFAULT;
INSERT INTO parted VALUES (1, 1), (11, 1);
CREATE TABLE late (id int PRIMARY KEY DEFERRABLE INITIALLY DEFERRED, during int4range, EXCLUDE USING gist (during WITH &&));
INSERT INTO late VALUES (1, '[1,2)'), (2, '[2,3)');
CREATE TYPE mood AS ENUM ('sad', 'glad'); CREATE TYPE pair AS (m mood, f float8);
CREATE SCHEMA "o'dd ""S"; CREATE TABLE "o'dd ""S"."T; %s$1" ("k.é" mood PRIMARY KEY, t pair[], gone int, b bytea, r regclass, at timestamptz, e text);
ALTER TABLE "o'dd ""S"."T; %s$1" DROP gone;
INSERT INTO "o'dd ""S"."T; %s$1" VALUES ('sad', ARRAY[('glad', 0.1)::pair], '\xff5c', 'orders', now(), ''),
	('glad', NULL, '\x00', NULL, 'infinity', E'\\N\t\n''');

CREATE FUNCTION day_of(t timestamptz) RETURNS date IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN t::date; END'; CREATE TABLE dropped ();
CREATE TABLE derived (id int PRIMARY KEY, r regclass DEFAULT 0, at timestamptz DEFAULT '2026-05-01 11:00+0', day date GENERATED ALWAYS AS (day_of(at)) STORED);
SET TimeZone = 'Pacific/Kiritimati'; INSERT INTO derived VALUES (1, 'dropped'), (2, 'dropped'); RESET TimeZone; DROP TABLE dropped;

CREATE TABLE fired (what text);
CREATE FUNCTION fire() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'a trigger fired'; END $$;
CREATE TABLE watched (id int PRIMARY KEY, v int); INSERT INTO watched VALUES (1, 1), (2, 2);

CREATE ROLE shop; GRANT CREATE ON SCHEMA public TO shop; SET ROLE shop;
CREATE FUNCTION plain(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
	IF current_user <> 'shop' AND current_setting('application_name') = 'mtm_repair' THEN RAISE 'ran as %', current_user; END IF; RETURN n; END $$;
CREATE TABLE owned (id int PRIMARY KEY, v int); CREATE INDEX ON owned (public.plain(v));
INSERT INTO owned VALUES (1, 1), (2, 2);
ALTER TABLE owned ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
RESET ROLE;
CREATE TABLE fresh (id int PRIMARY KEY, CHECK (id > 0 AND current_setting('application_name') <> 'mtm_repair')); INSERT INTO fresh VALUES (1);`

const repairDamage = `
UPDATE orders SET code = NULL WHERE id = 1; UPDATE orders SET code = 'c1' WHERE id = 2; UPDATE orders SET code = 'c2' WHERE id = 1;
DELETE FROM orders WHERE id = 3; INSERT INTO orders VALUES (9, 'c3', 'stray');
UPDATE lines SET n = 0 WHERE of = 4;
DELETE FROM bag WHERE ctid IN ('(0,1)', '(0,2)'); INSERT INTO bag VALUES (NULL, NULL), ('[1]', NULL);
INSERT INTO nothing DEFAULT VALUES;
UPDATE parted SET id = 12 WHERE id = 1;
UPDATE late SET id = 3 - id;
TRUNCATE "o'dd ""S"."T; %s$1";
UPDATE watched SET v = 0 WHERE id = 1; DELETE FROM watched WHERE id = 2;
UPDATE owned SET v = 7 WHERE id = 1; DELETE FROM owned WHERE id = 2;
UPDATE derived SET at = at WHERE id = 1;
DELETE FROM fresh;`

const repairTriggers = `
CREATE TRIGGER usual BEFORE INSERT OR UPDATE OR DELETE ON watched FOR EACH ROW EXECUTE FUNCTION fire();
CREATE TRIGGER always AFTER INSERT OR UPDATE OR DELETE ON watched FOR EACH STATEMENT EXECUTE FUNCTION fire();
CREATE TRIGGER replica BEFORE INSERT OR UPDATE OR DELETE ON watched FOR EACH ROW EXECUTE FUNCTION fire();
CREATE RULE ruled AS ON DELETE TO watched DO ALSO INSERT INTO fired VALUES ('rule');
ALTER TABLE watched ENABLE ALWAYS TRIGGER always, ENABLE REPLICA TRIGGER replica, ENABLE ALWAYS RULE ruled;`

const quickRepair = "mtmctl verify --quiet --settle 200ms --repair-from 1"

// bypass commits sql on one node only.
func bypass(t *testing.T, n *testcluster.Node, sql string) {
	t.Helper()
	conn := n.ConnectPg()
	for _, text := range []string{"SET default_transaction_read_only = off", sql} {
		_, err := conn.Exec(t.Context(), text)
		require.NoError(t, err)
	}
}

type repairReport struct {
	Equal   bool
	Repairs []struct {
		admin.RepairedRows
		Table, Error string
		Node         int
	}
	Cleared []int `json:"incidents_cleared"`
}

func repairJSON(m *recipe, flags string, code int) (r repairReport) {
	m.t.Helper()
	out, got := m.try(quickRepair + " --output json " + flags + " 2>stderr")
	require.Equal(m.t, code, got, m.sh("cat stderr"))
	require.NoError(m.t, json.Unmarshal([]byte(out), &r))
	return r
}

func waitForIncidents(m *recipe) {
	m.t.Helper()
	m.sh("for i in $(seq 600); do out=$(mtmctl status 2>&1 || true); [[ $out != *'bypassed the gateway'* ]] || exit 0; sleep 0.1; done; exit 1")
}

func damageEveryKind(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	c.Node(1).Psql(repairSchema)
	bypass(t, c.Node(2), repairDamage)
	bypass(t, c.Node(3), "UPDATE orders SET note = 'other' WHERE id = 5")
	// A node decodes its WAL in order, so after a commit through its gateway it has recorded the incident.
	c.AsOperator().Node(2).Psql(repairTriggers)
	c.AsOperator().Node(3).Psql("COMMENT ON TABLE orders IS 'damaged'")
}

func TestRepairRowsThatDiffer(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	c.ExcuseIncidents("committed directly in PostgreSQL")
	m := openRecipe(t, c, "Repair rows that differ")
	m.replace("mtmctl verify", "mtmctl verify --quiet --settle 50ms")
	m.replace("mtmctl repair", "mtmctl repair --quiet --settle 50ms")
	damageEveryKind(t, c)

	out, code := m.tryNext()
	require.Equal(t, 5, code)
	for _, want := range []string{
		"node 2, table public.orders: 1 to insert, 2 to update, 1 to delete", "node 3, table public.orders: 0 to insert, 1 to update, 0 to delete",
		"node 2, table public.bag: 2 to insert, 0 to update, 2 to delete", "node 2, table public.derived: 0 to insert, 1 to update, 0 to delete",
	} {
		require.Contains(t, out, want)
	}
	require.NotContains(t, out, "node 3, table public.bag")
	require.Equal(t, "stray", strings.TrimSpace(c.AsOperator().Node(2).Psql("SELECT note FROM orders WHERE id = 9")))
	waitForIncidents(m)

	m.answer = "yes\n"
	out = m.next()
	require.Contains(t, out, "node 2, table public.orders: 1 inserted, 2 updated, 1 deleted")
	require.Contains(t, out, "node 2: its incidents are cleared")
	require.NotContains(t, m.sh("mtmctl status"), "bypassed the gateway", "the repair is no incident")
	require.Equal(t, "5|c1|0", strings.TrimSpace(c.Node(2).Psql("SELECT count(*), (SELECT code FROM orders WHERE id = 1), (SELECT count(*) FROM fired) FROM lines")))

	bypass(t, c.Node(3), "UPDATE orders SET note = note") // an incident without a difference
	waitForIncidents(m)
	require.Contains(t, m.next(), "node 3: its incidents are cleared")
	require.NotContains(t, m.sh("mtmctl status"), "bypassed the gateway")

	repairBehindCommits(t, c)
	repairUnderLoad(t, c, m, 1500)
	m.verify()
}

// overtakenSource is the source of an idle cluster. It calls overtake after rows were read, and before they are written.
type overtakenSource struct {
	*rowsync.Snapshot
	overtake func()
}

func (s overtakenSource) Align(ctx context.Context) (string, error) { return s.Take(ctx) }

func (s overtakenSource) Rows(ctx context.Context, ctids []string) ([][]byte, error) {
	defer s.overtake()
	return s.Snapshot.Rows(ctx, ctids)
}

// repairBehindCommits has a client delete a differing row while a repair holds the source's old version.
func repairBehindCommits(t *testing.T, c *testcluster.Cluster) {
	c.Node(1).Psql("CREATE TABLE raced (id int PRIMARY KEY, v text); INSERT INTO raced VALUES (1, 'right'), (2, 'right')")
	bypass(t, c.Node(2), "UPDATE raced SET v = 'wrong'")
	node := func(id int) *rowsync.Node { return rowsync.New(logrep.Config{DSN: c.Node(id).PgURL()}) }
	overtake := sync.OnceFunc(func() { c.Node(3).Psql("DELETE FROM raced WHERE id = 1") })
	done, err := node(2).Repair(t.Context(), rowsync.Job{
		Table: "public.raced", Progress: func(rowsync.Counts) {},
		Open: func(ctx context.Context) (rowsync.Source, error) {
			snapshot, err := node(1).Open(ctx, "public.raced")
			return overtakenSource{snapshot, overtake}, err
		},
	})
	require.NoError(t, err)
	require.Equal(t, "2|right", strings.TrimSpace(c.AsOperator().Node(2).Psql("TABLE raced")))
	require.Equal(t, rowsync.Counts{Updated: 1}, done)
}

// repairUnderLoad repairs a table of which clients on all nodes update and delete the very rows that differ.
func repairUnderLoad(t *testing.T, c *testcluster.Cluster, m *recipe, rows int) {
	c.Node(1).Psql(fmt.Sprintf(`CREATE TABLE counters (id int PRIMARY KEY, n int, note text); CREATE TABLE ledger (id int);
		INSERT INTO counters SELECT g, 0, 'right' FROM generate_series(-100, %d) g; INSERT INTO ledger SELECT 0 FROM generate_series(1, 100)`, rows))
	bypass(t, c.Node(2), "UPDATE counters SET note = 'wrong'; DELETE FROM counters WHERE id < 0; DELETE FROM ledger")
	var added, deleted, commits atomic.Int64
	var stop atomic.Bool
	var clients errgroup.Group
	for _, n := range c.AsOperator().Nodes() { // node 2 is quarantined
		conn := n.Connect()
		clients.Go(func() error {
			next := n.ID // each deletes its own rows, from the lower half
			for turn := 0; !stop.Load(); turn++ {
				count, sql := &added, fmt.Sprintf("WITH l AS (INSERT INTO ledger VALUES (1)) UPDATE counters SET n = n + 1 WHERE id = %d", rows-rand.IntN(rows/2))
				if turn%2 == 0 && next < rows/2 {
					count, sql = &deleted, fmt.Sprintf("DELETE FROM counters WHERE id = %d", next)
					next += 3
				}
				tag, err := conn.Exec(t.Context(), sql)
				if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Code == "40001" {
					continue
				}
				if err != nil || tag.RowsAffected() != 1 {
					return fmt.Errorf("node %d: %s: %s: %w", n.ID, sql, tag, err)
				}
				count.Add(1)
				commits.Add(1)
				<-time.After(testsize.Of(40*time.Millisecond, 0)) // pacing
			}
			return nil
		})
	}
	t.Cleanup(func() { stop.Store(true); _ = clients.Wait() })
	require.Eventually(t, func() bool { return commits.Load() > 10 }, time.Minute, 10*time.Millisecond)

	// Node 3 has the same commits as node 1, whenever it looks.
	node3, err := admin.Dial(c.Node(3).Info().Peer, 3, cert.In(c.Dev().Info(t.Context()).CertDir, cert.AdminName))
	require.NoError(t, err)
	defer func() { require.NoError(t, node3.Close()) }()
	for range 5 {
		found, err := node3.RepairTable(t.Context(), admin.RepairRequest{Source: 1, Table: "public.counters", DryRun: true}, func(admin.RepairedRows) {})
		require.NoError(t, err)
		require.Zero(t, found)
	}

	// The last comparison may be undecided under load.
	out, code := m.try(quickRepair + " --settle 1s --max-rows 20 --yes")
	stop.Store(true)
	require.NoError(t, clients.Wait())
	require.Contains(t, []int{0, 6}, code)
	require.Contains(t, out, "node 2, table public.ledger: 100 inserted, 0 updated, 0 deleted")
	require.NotContains(t, out, "node 3, table")
	for _, n := range c.AsOperator().Nodes() {
		require.Equal(t, fmt.Sprintf("%d|%d|%[2]d", int64(rows)+101-deleted.Load(), added.Load()),
			strings.TrimSpace(n.Psql("SELECT count(*), sum(n), (SELECT sum(id) FROM ledger) FROM counters")), "node %d", n.ID)
	}
}

func TestCoreRepairBetweenMajorVersions(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	oldest, newest := testcluster.TwoVersions(t)
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, PgBins: []string{oldest, newest, oldest}})
	c.ExcuseIncidents("committed directly in PostgreSQL")
	m := openShell(t, c)
	damageEveryKind(t, c)
	require.Len(t, repairJSON(m, "--yes", 0).Repairs, 13)
	bypass(t, c.Node(1), "DELETE FROM orders WHERE id = 1; UPDATE lines SET n = 0")
	require.Len(t, repairJSON(m, "--yes --repair-from 2", 0).Repairs, 2)
}

func TestRepairHardCases(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	c.ExcuseIncidents("committed directly in PostgreSQL")
	step := func(name string, run func(t *testing.T, c *testcluster.Cluster, m *recipe)) {
		t.Run(name, func(t *testing.T) { run(t, c.For(t), openShell(t, c.For(t))) })
	}
	step("unique values go round in a ring that is longer than a batch", func(t *testing.T, c *testcluster.Cluster, m *recipe) {
		c.Node(1).Psql("CREATE TABLE ring (id int PRIMARY KEY, u int UNIQUE); INSERT INTO ring SELECT g, g FROM generate_series(0, 2999) g")
		bypass(t, c.Node(2), "TRUNCATE ring; INSERT INTO ring SELECT g, (g + 1) % 3000 FROM generate_series(0, 2999) g")
		r := repairJSON(m, "--max-rows 5 --yes", 0)
		require.Equal(t, admin.RepairedRows{Updated: 3000}, r.Repairs[0].RepairedRows)
	})
	step("a row is larger than a message, and the operator first says no", func(t *testing.T, c *testcluster.Cluster, m *recipe) {
		c.Node(1).Psql("CREATE TABLE large (id int PRIMARY KEY, v text); INSERT INTO large VALUES (1, repeat('x', 5000000)), (2, '')")
		bypass(t, c.Node(2), "DELETE FROM large")
		m.answer = "no\n"
		_, code := m.try(quickRepair)
		require.Equal(t, 7, code)
		require.Equal(t, admin.RepairedRows{Inserted: 2}, repairJSON(m, "--yes", 0).Repairs[0].RepairedRows)
		c.Node(1).Psql("DROP TABLE large")
	})
	step("an index needs the usual search_path", func(t *testing.T, c *testcluster.Cluster, m *recipe) {
		c.Node(1).Psql(`CREATE FUNCTION inside(n int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT n';
			CREATE FUNCTION outside(n int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT inside(n)';
			CREATE TABLE pathless (id int PRIMARY KEY, v int); INSERT INTO pathless VALUES (1, 1)`)
		if _, err := c.Node(1).Connect().Exec(t.Context(), "CREATE INDEX ON pathless (outside(v))"); err != nil {
			t.Skip("PostgreSQL 17 and later refuse such an index: ", err)
		}
		bypass(t, c.Node(2), "UPDATE pathless SET v = 2")
		require.True(t, repairJSON(m, "--yes", 0).Equal)
	})
	step("a node is killed halfway", func(t *testing.T, c *testcluster.Cluster, m *recipe) {
		rows := testsize.Of[int64](40000, 100000)
		c.Node(1).Psql(fmt.Sprintf("CREATE TABLE many (n int); INSERT INTO many SELECT g %% 1000 FROM generate_series(1, %d) g", rows))
		bypass(t, c.Node(2), "DELETE FROM many")
		waitForIncidents(m)
		node2, err := admin.Dial(c.Node(2).Info().Peer, 2, cert.In(c.Dev().Info(t.Context()).CertDir, cert.AdminName))
		require.NoError(t, err)
		defer func() { require.NoError(t, node2.Close()) }()
		kill := sync.OnceFunc(c.Node(2).KillMtmd)
		_, err = node2.RepairTable(t.Context(), admin.RepairRequest{Source: 1, Table: "public.many"}, func(admin.RepairedRows) { kill() })
		require.ErrorIs(t, err, admin.ErrNotReachable)
		c.Node(2).StartMtmd()
		c.WaitOnline()
		waitForIncidents(m) // they outlast a restart
		r := repairJSON(m, "--max-rows 5 --yes", 0)
		require.Less(t, r.Repairs[0].Inserted, rows)
		require.Equal(t, []int{2}, r.Cleared)
	})
	step("a transaction is open on the table", func(t *testing.T, c *testcluster.Cluster, m *recipe) {
		bypass(t, c.Node(2), "DELETE FROM ring WHERE id = 1")
		open, err := c.AsOperator().Node(2).Connect().Begin(t.Context())
		require.NoError(t, err)
		_, err = open.Exec(t.Context(), "DELETE FROM ring WHERE id = 2")
		require.NoError(t, err)
		watch := c.Node(2).ConnectPg()
		var commit errgroup.Group
		commit.Go(func() error {
			for waits := false; !waits; {
				const sql = "SELECT EXISTS (SELECT FROM pg_sleep(0.01), pg_stat_activity WHERE application_name = 'mtm_repair' AND wait_event_type = 'Lock')"
				if err := watch.QueryRow(t.Context(), sql).Scan(&waits); err != nil {
					return err
				}
			}
			return open.Commit(t.Context())
		})
		require.Equal(t, admin.RepairedRows{Inserted: 1}, repairJSON(m, "--yes", 0).Repairs[0].RepairedRows)
		require.NoError(t, commit.Wait())
	})
	step("a large table under load", func(t *testing.T, c *testcluster.Cluster, m *recipe) {
		repairUnderLoad(t, c, m, testsize.Of(8000, 30000))
	})
	step("definitions differ", func(t *testing.T, c *testcluster.Cluster, m *recipe) {
		c.Node(1).Psql("CREATE MATERIALIZED VIEW seen AS SELECT count(*) FROM ring; CREATE DOMAIN lost AS int")
		bypass(t, c.Node(2), "DROP DOMAIN lost")
		bypass(t, c.Node(3), "DELETE FROM ring WHERE id = 7; REFRESH MATERIALIZED VIEW seen; CREATE INDEX stray ON many (n)")
		out, code := m.try(quickRepair + " --yes")
		require.Equal(t, 5, code)
		require.Contains(t, out, "node 3, table public.ring: 1 inserted")
		require.Contains(t, out, "node 3, index public.stray: dropped")
		require.Contains(t, out, "run REFRESH MATERIALIZED VIEW")
		require.Contains(t, out, "run mtmctl reinit 2 --donor 1")
		require.NotContains(t, out, "reinit 3")
		require.NotContains(t, out, "cleared")
	})
	step("wrong flags", func(t *testing.T, _ *testcluster.Cluster, m *recipe) {
		for _, flags := range []string{"--repair-from 0", "--repair-from 9", "--repair-from 1 --skip 1", "--clear-incidents --database template1"} {
			_, code := m.try("mtmctl verify " + flags)
			require.Equal(t, 2, code, flags)
		}
	})
}

// The first story of the page: a write bypasses the gateway, and a later update excludes the node.
func TestRepairRowsOfAnExcludedNode(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	c.ExcuseIncidents("")
	m := openRecipe(t, c, "Repair rows that differ")
	c.Node(1).Psql("CREATE TABLE orders (id int PRIMARY KEY, note text); INSERT INTO orders VALUES (1, 'new'), (2, 'new')")
	bypass(t, c.Node(3), "DELETE FROM orders WHERE id = 1")
	waitForIncidents(m)
	c.Node(1).Psql("UPDATE orders SET note = 'paid'")

	out, code := m.tryNext()
	require.Equal(t, 5, code)
	require.Contains(t, out, "node 3: to get a fresh copy of node 1")
	require.Contains(t, out, "node 3: writes have bypassed its gateway, and the repair will undo them")
	m.answer = "yes\n"
	require.Contains(t, m.next(), "node 3 has a fresh copy")
	require.Equal(t, "2", strings.TrimSpace(c.Node(3).Psql("SELECT count(*) FROM orders WHERE note = 'paid'")))
	m.next()
	m.sh("mtmctl check")
}
