package scenario

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// TestReferenceTable has the rows of the comparison with Postgres Pro multimaster, by their names, that no other test is named after.
func TestReferenceTable(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	for _, one := range []struct {
		name string
		test func(*testing.T, *testcluster.Cluster)
	}{
		{"right after init_cluster", rightAfterInit},
		{"setval on one node", setvalOnOneNode},
		{"NOTIFY in a transaction that writes", notifyAndWrite},
		{"ADD COLUMN DEFAULT random() or serial, CTAS, SELECT INTO, matview with random()", randomDDL},
		{"REINDEX CONCURRENTLY, CREATE INDEX CONCURRENTLY", indexesConcurrently},
		{"REINDEX CONCURRENTLY has the settings of its session", reindexWithSettings},
		{"COMMIT AND CHAIN", commitAndChain},
		{"id collision", idCollision}, // of its list of scenarios
	} {
		t.Run(one.name, func(t *testing.T) {
			one.test(t, c.For(t))
			c.For(t).RequireEqual()
		})
	}
}

// rightAfterInit: the first statement of all, on each node, succeeds.
func rightAfterInit(t *testing.T, c *testcluster.Cluster) {
	for _, n := range c.Nodes() {
		execSQL(t, n.Connect(), fmt.Sprintf("CREATE TABLE first%d AS SELECT 1", n.ID))
	}
}

// setvalOnOneNode: no node gives what another gave, nor what setval has passed by, in whatever way setval is called.
func setvalOnOneNode(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, c.Node(1).Connect(), "CREATE TABLE counted (id serial PRIMARY KEY, node int); CREATE SEQUENCE down INCREMENT -1; CREATE SEQUENCE cached CACHE 7")
	past := 0
	for i, set := range []string{
		"SELECT setval('counted_id_seq', %d)",
		"SELECT pg_catalog . SETVAL('counted_id_seq'::regclass, %d, true)",
		"SELECT 1; SELECT setval('counted_id_seq', (SELECT max(id) + %d FROM counted)); SELECT 2",
		"BEGIN; SELECT setval('counted_id_seq', %d + 1, false); COMMIT",
		"DO $$ BEGIN PERFORM setval('counted_id_seq', %d); END $$",
		"PREPARE p AS SELECT setval('counted_id_seq', $1); EXECUTE p (%d)",
	} {
		past += 98 + 1000000*(i%2) // a short way, and a long one
		execSQL(t, c.Node(1+i%3).Connect(), fmt.Sprintf(set, past))
		for _, n := range c.Nodes() {
			for range 3 {
				id := one[int](t, n.Connect(), "INSERT INTO counted (node) VALUES ($1) RETURNING id", n.ID)
				require.Greater(t, id, past, "node %d after %s", n.ID, set)
			}
		}
		past = one[int](t, c.Node(1).Connect(), "SELECT max(id) FROM counted")
	}
	for _, n := range c.Nodes() { // as drivers send it
		_, err := n.Connect().Exec(t.Context(), "SELECT setval($1::text::regclass, $2)", pgx.QueryExecModeExec, "counted_id_seq", past+1000*n.ID)
		require.NoError(t, err)
	}
	require.Equal(t, 1, one[int](t, c.Node(2).Connect(), "INSERT INTO counted (node) VALUES (0) RETURNING id / $1", past+3000))
	// Back: all nodes go there.
	execSQL(t, c.Node(3).Connect(), "DELETE FROM counted; SELECT setval('counted_id_seq', 1, false), setval('down', -500), setval('cached', 500)")
	for _, n := range slices.Backward(c.Nodes()) {
		db := n.Connect()
		execSQL(t, db, "INSERT INTO counted (node) SELECT $1 FROM generate_series(1, 300)", n.ID)
		require.True(t, one[bool](t, db, "SELECT nextval('down') < -500 AND nextval('cached') > 500"))
		require.Equal(t, "22003", sqlState(errOf(db.Exec(t.Context(), "SELECT setval('down', 5)"))))
	}
	require.Equal(t, []int{1, 900}, one[[]int](t, c.Node(1).Connect(), "SELECT ARRAY[min(id), max(id)] FROM counted"))

	execAll(t, c.Node(1).Connect(), "SET mtm.sequence_heads = off", "CREATE SEQUENCE headless", "SELECT setval('headless', 9000)") // as of an older release
	db := c.Node(3).Connect()
	execSQL(t, db, "SELECT setval('headless', 1, false)")
	require.Equal(t, 1, one[int](t, db, "SELECT nextval('headless')"))
}

func errOf[T any](_ T, err error) error { return err }

func notifyAndWrite(t *testing.T, c *testcluster.Cluster) {
	l := listenOn(c.Node(3), "written")
	execSQL(t, c.Node(1).Connect(), "CREATE TABLE told (id int PRIMARY KEY)")
	execSQL(t, c.Node(1).Connect(), "BEGIN; INSERT INTO told VALUES (1); NOTIFY written, 'one'; COMMIT")
	l.hears(t, "written=one")
}

func randomDDL(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, c.Node(2).Connect(), `CREATE TABLE chance (id int PRIMARY KEY); INSERT INTO chance SELECT generate_series(1, 100);
		ALTER TABLE chance ADD COLUMN r float8 DEFAULT random(), ADD COLUMN n serial; ALTER TABLE chance ALTER COLUMN r TYPE numeric USING random() * id;
		CREATE TABLE chance_as AS SELECT id, random() AS r FROM chance; SELECT id, clock_timestamp() AS r INTO chance_into FROM chance`)
	execSQL(t, c.Node(3).Connect(), "CREATE MATERIALIZED VIEW chance_view AS SELECT random() AS r FROM chance")
	execSQL(t, c.Node(1).Connect(), `CREATE TABLE moment (id int PRIMARY KEY); INSERT INTO moment SELECT generate_series(1, 100); CREATE DOMAIN stamp AS timestamptz NOT NULL;
		ALTER TABLE moment ADD COLUMN a timestamptz DEFAULT now(), ADD COLUMN b int GENERATED ALWAYS AS (id + 1) STORED;
		ALTER TABLE moment ADD COLUMN c stamp DEFAULT CURRENT_TIMESTAMP; ALTER TABLE moment ADD COLUMN d timestamptz DEFAULT 'now';
		ALTER TABLE moment ADD COLUMN e uuid DEFAULT gen_random_uuid(), ALTER COLUMN e SET DEFAULT NULL; ALTER TABLE moment ADD COLUMN f text DEFAULT 'x'`)
	execSQL(t, c.Node(3).Connect(), `CREATE ROLE keeper; GRANT CREATE ON SCHEMA public TO keeper; SET ROLE keeper;
		CREATE TABLE days (id serial, at timestamptz, n int) PARTITION BY RANGE (at);
		CREATE TABLE days1 PARTITION OF days FOR VALUES FROM (now() - interval '1 hour') TO (now()); CREATE TABLE days2 (LIKE days);
		ALTER TABLE days ATTACH PARTITION days2 FOR VALUES FROM (now() + interval '10 s') TO ('infinity');
		DO $$ BEGIN CREATE TABLE days0 PARTITION OF days FOR VALUES FROM ('yesterday') TO (CURRENT_TIMESTAMP - interval '2 hours'); END $$;
		CREATE TABLE days3 (LIKE days); CREATE FUNCTION attach() RETURNS void LANGUAGE sql AS
			$$ ALTER TABLE days ATTACH PARTITION days3 FOR VALUES FROM ('1999-01-01') TO ('2000-01-01') $$; SELECT attach();
		RESET ROLE; CREATE INDEX ON days (n); INSERT INTO days (at) VALUES (now() - interval '1 minute'), (now() + interval '1 minute');
		CREATE TABLE ports (port int) PARTITION BY LIST (port); CREATE TABLE own AS SELECT current_setting('port')::int AS port;
		ALTER TABLE ports ATTACH PARTITION own FOR VALUES IN (current_setting('port')::int)`) // of which another node's would not fit the row
	sum := `SELECT (SELECT string_agg(relname || extract(epoch FROM split_part(pg_get_expr(relpartbound, oid), chr(39), 2)::timestamptz), ' ' ORDER BY relname) FROM pg_class WHERE relname ~ '^days.$')
		|| (SELECT sum(hashtext(m::text)) FROM moment m) || ' ' || (SELECT sum(r * n) FROM chance) || ' ' || (SELECT sum(r * id) FROM chance_as) || (SELECT sum(extract(epoch FROM r)) FROM chance_into)
		|| (SELECT sum(r) FROM chance_view)`
	want := one[string](t, c.Node(1).Connect(), sum)
	for _, n := range c.Nodes() {
		require.Equal(t, want, one[string](t, n.Connect(), sum), "node %d", n.ID)
	}
}

// indexesConcurrently: made, and made anew, on every node; nothing invalid is left where it cannot be.
func indexesConcurrently(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, c.Node(1).Connect(), "CREATE TABLE indexed (id int PRIMARY KEY, v int); INSERT INTO indexed SELECT g, g % 7 FROM generate_series(1, 1000) g")
	execSQL(t, c.Node(2).Connect(), "CREATE INDEX CONCURRENTLY indexed_v ON indexed (v)")
	files := func() (all []int) {
		for _, n := range c.Nodes() {
			all = append(all, one[int](t, n.Connect(), "SELECT pg_relation_filenode('indexed_v')::int"))
		}
		return all
	}
	for i, sql := range []string{"REINDEX INDEX CONCURRENTLY indexed_v", "REINDEX (CONCURRENTLY, VERBOSE) TABLE indexed"} {
		before := files()
		if i == 0 {
			execSQL(t, c.Node(3).Connect(), sql)
		} else {
			_, err := c.Node(1).Connect().Exec(t.Context(), sql, pgx.QueryExecModeExec)
			require.NoError(t, err)
		}
		for k, file := range files() {
			require.NotEqual(t, before[k], file, "node %d: %s", k+1, sql)
		}
	}
	_, err := c.Node(1).Connect().Exec(t.Context(), "CREATE UNIQUE INDEX CONCURRENTLY twice ON indexed (v)")
	require.Equal(t, "23505", sqlState(err))
	// One that waits for a reader is cancelled where it was asked for, then on another node: nothing invalid stays there either.
	const reindex = "REINDEX INDEX CONCURRENTLY indexed_v"
	reader, db := c.Node(1).Connect(), c.Node(1).Connect()
	execAll(t, reader, "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT count(*) FROM indexed")
	execSQL(t, db, "SET statement_timeout = '300ms'")
	_, err = db.Exec(t.Context(), reindex, pgx.QueryExecModeSimpleProtocol)
	require.Equal(t, "57014", sqlState(err), "%v", err)
	execAll(t, reader, "COMMIT")

	reader, db = c.Node(3).Connect(), c.Node(1).Connect()
	execAll(t, reader, "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT count(*) FROM indexed")
	done := make(chan error, 1)
	go func() {
		_, err := db.Exec(t.Context(), reindex, pgx.QueryExecModeSimpleProtocol)
		done <- err
	}()
	there := c.Node(3).ConnectPg()
	require.Eventually(t, func() bool {
		return one[int](t, there, `SELECT count(*) FILTER (WHERE pg_cancel_backend(pid)) FROM pg_stat_activity
			WHERE application_name = 'mtm_reindex' AND wait_event_type = 'Lock'`) > 0
	}, patience, 10*time.Millisecond)
	execAll(t, reader, "COMMIT")
	require.NoError(t, <-done)
	awaitTidy := func() {
		for _, n := range c.Nodes() {
			db := n.Connect()
			require.Eventually(t, func() bool {
				return one[int](t, db, "SELECT count(*) FROM pg_index WHERE NOT indisvalid") == 0
			}, patience, 20*time.Millisecond)
			require.Equal(t, 2, one[int](t, db, "SELECT count(*) FROM pg_index WHERE indrelid = 'indexed'::regclass AND indisvalid"))
		}
	}
	awaitTidy()

	// A failure's invalid index cannot be dropped while the statement is being repeated, so the repetition drops it.
	for _, id := range []int{1, 3} {
		reader, direct := c.Node(id).Connect(), c.Node(id).ConnectPg()
		execAll(t, reader, "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT count(*) FROM indexed")
		execAll(t, direct, "SET session_replication_role = replica", "SET lock_timeout = '100ms'")
		_, err = direct.Exec(t.Context(), reindex, pgx.QueryExecModeSimpleProtocol)
		require.Equal(t, "55P03", sqlState(err), "%v", err)
		execAll(t, reader, "COMMIT")
	}
	execSQL(t, db, reindex)
	awaitTidy()
}

func commitAndChain(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	execSQL(t, db, "CREATE TABLE chained (id int PRIMARY KEY)")
	execAll(t, db, "BEGIN ISOLATION LEVEL REPEATABLE READ", "INSERT INTO chained VALUES (1)", "COMMIT AND CHAIN")
	require.Equal(t, 1, one[int](t, c.Node(2).Connect(), "SELECT count(*) FROM chained"))
	require.Equal(t, "repeatable read", one[string](t, db, "SHOW transaction_isolation"))
	execAll(t, db, "INSERT INTO chained VALUES (2)", "ROLLBACK AND CHAIN", "INSERT INTO chained VALUES (3)", "COMMIT")
	require.Equal(t, 4, one[int](t, c.Node(3).Connect(), "SELECT sum(id) FROM chained"))
}

// idCollision: a number that a node has is given to no other; nothing is changed.
func idCollision(t *testing.T, c *testcluster.Cluster) {
	for _, id := range []int{1, 2} {
		_, err := c.Node(1).Connect().Exec(t.Context(), "SELECT mtm.add_node($1)", fmt.Sprintf("%d=127.0.0.1:1", id))
		require.Equal(t, "55000", sqlState(err), "%v", err)
		require.Contains(t, detailOf(err), fmt.Sprintf("the cluster has nodes [1 2 3], the new one is %d", id))
	}
	statusOnAll(t, c)
}
