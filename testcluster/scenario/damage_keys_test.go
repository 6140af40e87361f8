package scenario

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"mtm/internal/process/retry"
	"mtm/testcluster"
)

func TestDamageRepairKeepsForeignKeys(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	runDamageSteps(t, testcluster.Options{}, aParentWouldBeDeleted, keysOfEveryShape, aPeriodWouldGetAGap, aKeyIsNotValid, aChildWouldBeInserted,
		aChildComesDuringTheRepair, twoSourcesShareAUniqueValue, theCopyWouldLoseAParent)
}

var hintedCommand = regexp.MustCompile(`(?m)(?:Run|:) mtmctl ((?:repair|verify) [a-z0-9 -]+)$`)

// followHint runs the first command that out names.
func followHint(t *testing.T, c *testcluster.Cluster, out string) string {
	t.Helper()
	hint := hintedCommand.FindStringSubmatch(out)
	require.NotNil(t, hint, out)
	return repairing(t, c, 0, strings.Fields(hint[1])...)
}

// bypassOn commits on one node only, and returns when that node has recorded the incident: it decodes its WAL in order.
func bypassOn(t *testing.T, c *testcluster.Cluster, id int, sql string) {
	t.Helper()
	conn := writableDirectly(t, c.Node(id))
	execSQL(t, conn, sql)
	require.NoError(t, conn.Close(t.Context()))
	runAsShop(t, c.Node(id), "UPDATE t SET note = note WHERE id = 200")
}

func runs18(n *testcluster.Node) bool { return n.Psql("SHOW server_version_num") >= "180000" }

// unchecked begins statements that fire no trigger of a foreign key.
const unchecked = "SET session_replication_role = replica; "

func aParentWouldBeDeleted(t *testing.T, c *testcluster.Cluster) {
	runAsShop(t, c.Node(1), "CREATE TABLE customers (id int PRIMARY KEY); CREATE TABLE orders (id int PRIMARY KEY, customer int REFERENCES customers)")
	bypassOn(t, c, 3, "INSERT INTO customers VALUES (1)")
	runAsShop(t, c.Node(3), "INSERT INTO orders VALUES (1, 1)")
	bypassOn(t, c, 2, "UPDATE t SET owner = -1 WHERE id = 1")
	require.Contains(t, repairing(t, c, 5, "verify", "--force", "--repair-from", "2"), "Run mtmctl verify --force --repair-from 3")
	require.Regexp(t, `^(node .* to rebuild\n){2}not repaired: foreign key`, repairing(t, c, 5, "repair", "--dry-run"))
	out := repairing(t, c, 5, "repair")
	require.Contains(t, out, "foreign key orders_customer_fkey of table public.orders: the repair would leave rows that refer to missing rows of public.customers, such as (id) = (1)")
	require.NotContains(t, out, ": equal")
	require.Equal(t, "1 -1", c.Node(3).Psql("TABLE customers")+" "+c.Node(2).Psql("SELECT owner FROM t WHERE id = 1"), "nothing is changed")
	followHint(t, c, out)
	requireOnAll(t, c, "1 1", "SELECT concat(id, ' ', (SELECT owner FROM t WHERE id = 1)) FROM customers")

	const both = "INSERT INTO customers VALUES (2); INSERT INTO orders VALUES (2, 2); DELETE FROM orders WHERE id = 1; DELETE FROM customers WHERE id = 1"
	bypassOn(t, c, 3, both)
	repairing(t, c, 0, "repair")
	requireOnAll(t, c, "1", "SELECT string_agg(id::text, ' ') FROM orders")

	bypassOn(t, c, 3, both)
	plan := repairing(t, c, 5, "repair", "--dry-run")
	require.Regexp(t, `^node 3, table public.customers: 1 to insert.*\n.*\nnode 3: writes have bypassed its gateway, and the repair will undo them\n`, plan)
	followHint(t, c, plan)
	requireOnAll(t, c, "2", "SELECT string_agg(id::text, ' ') FROM orders")
	runAsShop(t, c.Node(1), "DROP TABLE orders, customers")
}

func keysOfEveryShape(t *testing.T, c *testcluster.Cluster) {
	collate := ""
	if slices.ContainsFunc(c.Nodes(), runs18) { // which refuses another collation for the child
		collate = "COLLATE caseless"
	}
	runAsShop(t, c.Node(1), `CREATE TYPE mood AS ENUM ('sad', 'glad'); CREATE DOMAIN code AS varchar(9) CHECK (VALUE <> '');
		CREATE TABLE "Pa'rent" (n numeric, m mood, "c c" text, PRIMARY KEY (n, m, "c c")) PARTITION BY LIST (m);
		CREATE TABLE sad PARTITION OF "Pa'rent" FOR VALUES IN ('sad'); CREATE TABLE glad PARTITION OF "Pa'rent" DEFAULT;
		CREATE TABLE child (c code, m mood, n int, CONSTRAINT composite FOREIGN KEY (n, m, c) REFERENCES "Pa'rent") PARTITION BY HASH (n);
		CREATE TABLE child0 PARTITION OF child FOR VALUES WITH (MODULUS 1, REMAINDER 0);
		CREATE TABLE whole (n int, m mood, c text, FOREIGN KEY (n, m, c) REFERENCES "Pa'rent" MATCH FULL); INSERT INTO whole DEFAULT VALUES;
		CREATE TABLE tree (id int PRIMARY KEY, up int CONSTRAINT own REFERENCES tree);
		CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
		CREATE TABLE named (id int PRIMARY KEY, name text COLLATE caseless UNIQUE); INSERT INTO named VALUES (1, 'old');
		CREATE TABLE naming (name char(9) `+collate+` CONSTRAINT renamed REFERENCES named (name));
		CREATE TABLE host (id int8 PRIMARY KEY);
		INSERT INTO "Pa'rent" VALUES (2.00, 'sad', 'x'); INSERT INTO child VALUES ('x', 'sad', 2), ('y', NULL, 7)`)
	leaveUnlogged(t, c.Node(1), "shop", "CREATE UNLOGGED TABLE guest (id int2 CONSTRAINT unlogged REFERENCES host)")
	bypassOn(t, c, 3, `DELETE FROM child; UPDATE "Pa'rent" SET n = 2.0; INSERT INTO "Pa'rent" VALUES (5, 'sad', 'x'); INSERT INTO tree VALUES (8, NULL), (9, 8)`)
	repairing(t, c, 0, "repair") // 2.00 is 2, a NULL needs no parent, and the rows of the tree go together

	bypassOn(t, c, 3, `INSERT INTO "Pa'rent" VALUES (1.0, 'glad', E'"\\'''); INSERT INTO tree VALUES (1, NULL); UPDATE named SET name = 'new'; INSERT INTO host VALUES (4)`)
	runAsShop(t, c.Node(3), `INSERT INTO child VALUES (E'"\\''', 'glad', 1); INSERT INTO tree VALUES (2, 1); INSERT INTO naming VALUES ('NEW'); INSERT INTO guest VALUES (4)`)
	out := repairing(t, c, 5, "repair")
	for _, key := range []string{"composite of table public.child", "own of table public.tree", "renamed of table public.naming", "unlogged of table public.guest"} {
		require.Contains(t, out, "not repaired: foreign key "+key+":")
	}
	followHint(t, c, out)
	requireOnAll(t, c, "2 2 new 4", `SELECT concat_ws(' ', count(*), (SELECT count(*) FROM tree), (SELECT name FROM named), (TABLE host)) FROM "Pa'rent"`)
	bypassOn(t, c, 3, unchecked+"INSERT INTO whole VALUES (2, NULL, 'x')")
	require.Contains(t, repairing(t, c, 5, "verify", "--force", "--repair-from", "3"), `such as (n, m, "c c") = (2, null, x), so`)
	repairing(t, c, 0, "repair")
	runAsShop(t, c.Node(1), `DROP TABLE child, whole, "Pa'rent", tree, naming, named, guest, host`)
}

func aPeriodWouldGetAGap(t *testing.T, c *testcluster.Cluster) {
	if slices.ContainsFunc(c.Nodes(), func(n *testcluster.Node) bool { return !runs18(n) }) { // it has no such keys
		return
	}
	runAsShop(t, c.Node(1), `CREATE TABLE rates (id int4range, at int4range, PRIMARY KEY (id, at WITHOUT OVERLAPS)); INSERT INTO rates VALUES ('[1,1]', '[1,3)'), ('[1,1]', '[3,5)');
		CREATE TABLE uses (id int4range, at int4range, FOREIGN KEY (id, PERIOD at) REFERENCES rates); INSERT INTO uses VALUES ('[1,1]', '[2,4)')`)
	bypassOn(t, c, 3, "INSERT INTO rates VALUES ('[1,1]', '[8,9)')")
	repairing(t, c, 0, "repair")
	bypassOn(t, c, 3, "INSERT INTO rates VALUES ('[1,1]', '[5,9)')")
	runAsShop(t, c.Node(3), "INSERT INTO uses VALUES ('[1,1]', '[4,6)')")
	out := repairing(t, c, 5, "repair")
	require.Contains(t, out, "such as (id, at) = ([1,2), [4,6)), so")
	followHint(t, c, out)
	runAsShop(t, c.Node(1), "DROP TABLE uses, rates")
}

func aKeyIsNotValid(t *testing.T, c *testcluster.Cluster) {
	runAsShop(t, c.Node(1), `CREATE TABLE customers (id int PRIMARY KEY); CREATE TABLE orders (id int PRIMARY KEY, customer int); INSERT INTO orders VALUES (1, 99);
		ALTER TABLE orders ADD FOREIGN KEY (customer) REFERENCES customers NOT VALID`)
	bypassOn(t, c, 2, "DELETE FROM orders")
	require.Contains(t, repairing(t, c, 0, "repair"), "1 inserted", "an orphan that is older than the key stays")
	bypassOn(t, c, 3, "INSERT INTO customers VALUES (1)")
	runAsShop(t, c.Node(3), "INSERT INTO orders VALUES (2, 1)")
	out := repairing(t, c, 5, "repair")
	require.Contains(t, out, "such as (id) = (1), so")
	followHint(t, c, out)
	runAsShop(t, c.Node(1), "DROP TABLE orders, customers")
}

func aChildWouldBeInserted(t *testing.T, c *testcluster.Cluster) {
	runAsShop(t, c.Node(1), "CREATE TABLE customers (id int PRIMARY KEY); CREATE TABLE orders (id int PRIMARY KEY, customer int REFERENCES customers)")
	bypassOn(t, c, 1, unchecked+"INSERT INTO orders VALUES (1, 7)")
	require.Contains(t, repairing(t, c, 5, "repair", "--dry-run"), "To keep them, save the node's data first")
	require.Contains(t, repairing(t, c, 5, "verify", "--force", "--repair-from", "1"), "such as (id) = (7), so it has stopped")
	bypassOn(t, c, 2, unchecked+"INSERT INTO orders VALUES (1, 7)")
	require.Contains(t, repairing(t, c, 5, "repair"), "hint: Insert the missing rows into public.customers through a gateway")
	require.Equal(t, "0", c.Node(3).Psql("SELECT count(*) FROM orders"))

	bypassOn(t, c, 3, unchecked+"INSERT INTO orders VALUES (1, 7), (2, NULL)") // the repair breaks nothing, but the key is broken
	for _, command := range []string{"repair", "verify --repair-from 1"} {
		out := repairing(t, c, 5, strings.Fields(command)...)
		require.Contains(t, out, "the nodes have the same rows, but some refer to missing rows of public.customers, such as (id) = (7)")
		require.NotContains(t, out, ": equal")
	}
	runAsShop(t, c.Node(1), "INSERT INTO customers VALUES (7)")
	repairing(t, c, 0, "repair")
	runAsShop(t, c.Node(1), "DROP TABLE orders, customers")
}

func aChildComesDuringTheRepair(t *testing.T, c *testcluster.Cluster) {
	runAsShop(t, c.Node(1), "CREATE TABLE customers (id int PRIMARY KEY); CREATE TABLE orders (customer int REFERENCES customers DEFERRABLE INITIALLY DEFERRED)")
	bypassOn(t, c, 3, "INSERT INTO customers VALUES (1)")
	client, watcher := c.Node(3).Connect(), c.Node(3).ConnectPg()
	execAll(t, client, "BEGIN", "INSERT INTO orders TABLE customers")
	var commit errgroup.Group
	commit.Go(func() (err error) {
		for waits := false; !waits && err == nil; err = cmp.Or(err, retry.Pause(t.Context(), 20*time.Millisecond)) {
			err = watcher.QueryRow(t.Context(), "SELECT EXISTS (SELECT FROM pg_locks WHERE relation = 'customers'::regclass AND NOT granted)").Scan(&waits)
		}
		if err == nil {
			_, err = client.Exec(t.Context(), "COMMIT")
		}
		return err
	})
	require.Contains(t, repairing(t, c, 5, "repair"), "A client has written since the plan was made")
	require.NoError(t, commit.Wait())
	require.Equal(t, "1", c.Node(3).Psql("TABLE customers"))
	followHint(t, c, repairing(t, c, 5, "repair"))
	runAsShop(t, c.Node(1), "DROP TABLE orders, customers")
}

// The majority decides one row, and the trusted node another.
func twoSourcesShareAUniqueValue(t *testing.T, c *testcluster.Cluster) {
	runAsShop(t, c.Node(1), `CREATE TABLE seats (id int PRIMARY KEY, seat int UNIQUE DEFERRABLE INITIALLY DEFERRED); INSERT INTO seats VALUES (1, 1), (2, 2);
		CREATE TABLE stays (id int PRIMARY KEY, during int4range, EXCLUDE USING gist (during WITH &&) DEFERRABLE); INSERT INTO stays VALUES (1, '[1,1]'), (2, '[2,2]')`)
	bypassOn(t, c, 2, "UPDATE seats SET seat = 7 WHERE id = 2; UPDATE stays SET during = '[7,7]' WHERE id = 2")
	bypassOn(t, c, 3, "UPDATE seats SET seat = 3 - id; UPDATE stays SET during = int4range(3 - id, 4 - id)")
	out := repairing(t, c, 5, "repair", "--trust", "3")
	require.Regexp(t, `(?s)SQLSTATE 23505.*SQLSTATE 23P01`, out)
	require.NotContains(t, out, "fresh copy")
	requireOnAll(t, c, "2 2", "SELECT concat(count(DISTINCT seat), ' ', (SELECT count(DISTINCT during) FROM stays)) FROM seats")
	followHint(t, c, out)
	runAsShop(t, c.Node(1), "DROP TABLE seats, stays")
}

func theCopyWouldLoseAParent(t *testing.T, c *testcluster.Cluster) {
	runAsShop(t, c.Node(1), "CREATE TABLE customers (id int PRIMARY KEY); CREATE TABLE orders (id int PRIMARY KEY, customer int REFERENCES customers)")
	bypassOn(t, c, 3, "INSERT INTO customers VALUES (1); DELETE FROM t WHERE id = 1; COMMENT ON ROLE mtm_admin IS 'no copy changes this'")
	runAsShop(t, c.Node(3), "INSERT INTO orders VALUES (1, 1)")
	runAsShop(t, c.Node(1), "UPDATE t SET owner = 77 WHERE id = 1")
	require.Contains(t, repairing(t, c, 5, "repair"), "such as (id) = (1), of which node 3 may have the only copy")
	runAsShop(t, c.Node(1), "INSERT INTO customers VALUES (1)")
	require.Contains(t, repairing(t, c, 0, "repair"), "node 3 has a fresh copy")
}
