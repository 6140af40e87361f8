package scenario

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/testcluster"
)

// TestSerializableAcrossNodes proves that SERIALIZABLE transactions of different nodes commit only in a serial order.
func TestSerializableAcrossNodes(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{MtmdSettings: []string{keepSessions}})
	execSQL(t, c.Node(1).Connect(), `CREATE TABLE a (v int); CREATE TABLE b (v int); CREATE TABLE "é ""x" (v int PRIMARY KEY);
		CREATE TABLE parted (v int) PARTITION BY LIST (v); CREATE TABLE part1 PARTITION OF parted FOR VALUES IN (1);
		CREATE TABLE part2 PARTITION OF parted FOR VALUES IN (2); CREATE TABLE checked (v int);
		CREATE FUNCTION read_a() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM count(*) FROM a; RETURN NULL; END';
		CREATE CONSTRAINT TRIGGER late AFTER INSERT ON checked INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION read_a();
		CREATE ROLE plain LOGIN; GRANT ALL ON ALL TABLES IN SCHEMA public TO plain`)
	for _, test := range []struct {
		name string
		run  func(*testing.T, *testcluster.Cluster)
	}{
		{"dependencies", serialDependencies},
		{"ways to choose the level", serialLevels},
		{"simultaneous commits", serialRace},
		{"no needless failures", serialSuccesses},
		{"reads that the statement does not name", serialHiddenReads},
		{"transactions that only read", serialReports},
		{"imported snapshot", serialImport},
		{"prepared by the user", serialPrepared},
		{"recovery", serialRecovery},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(t, c.For(t)) })
	}
	c.RequireEqual()
}

const beginSerializable = "BEGIN ISOLATION LEVEL SERIALIZABLE"

// execOnce runs each statement, and tolerates no 40001.
func execOnce(t *testing.T, db *pgx.Conn, statements ...string) {
	t.Helper()
	for _, sql := range statements {
		_, err := db.Exec(t.Context(), sql)
		require.NoError(t, err, "%s\n%s", sql, detailOf(err))
	}
}

func requireNotSerializable(t *testing.T, db *pgx.Conn, detail string) {
	t.Helper()
	_, err := db.Exec(t.Context(), "COMMIT")
	require.Equal(t, mtm.CodeSerialization, sqlState(err), "%v", err)
	require.Contains(t, detailOf(err), detail)
}

func serialDependencies(t *testing.T, c *testcluster.Cluster) {
	first := c.Node(2).Connect()
	second := connectAs(t, c.Node(1), "plain", map[string]string{"client_encoding": "LATIN1", "enable_seqscan": "off"}, nil)
	const odd = `U&"\00e9 ""x"`
	for _, test := range []struct{ name, first, second, table string }{
		{"it reads what the other wrote", "INSERT INTO a VALUES (1)", "INSERT INTO b SELECT count(*) FROM a", "public.a"},
		{"it writes what the other read", "INSERT INTO b SELECT count(*) FROM a", "INSERT INTO a VALUES (1)", "public.a"},
		{"only an index is read", "INSERT INTO " + odd + " VALUES (1)", "INSERT INTO b SELECT count(*) FROM " + odd + " WHERE v = 1", ` "x`},
		{"a partition", "INSERT INTO part1 VALUES (1)", "INSERT INTO b SELECT count(*) FROM parted", "public.part1"},
		{"a read before ROLLBACK TO", "INSERT INTO a VALUES (1)", "SAVEPOINT s; TABLE a; ROLLBACK TO s; INSERT INTO b VALUES (1)", "public.a"},
		{"a deferred trigger reads", "INSERT INTO a VALUES (1)", "INSERT INTO checked VALUES (1)", "public.a"},
		{"a reader that emits a message", "INSERT INTO a VALUES (1)", "TABLE a; SELECT pg_logical_emit_message(true, 'app', '')", "public.a"},
		{"a streamed transaction", "INSERT INTO a SELECT generate_series(1, 5000)", "INSERT INTO b SELECT count(*) FROM a", "public.a"},
		{"TRUNCATE", "INSERT INTO b SELECT count(*) FROM checked", "TRUNCATE checked", "public.checked"},
		{"different partitions", "INSERT INTO parted SELECT 1 FROM part1", "INSERT INTO parted SELECT 2 FROM parted WHERE v = 2 UNION SELECT 2", ""},
		{"both only insert", "INSERT INTO a VALUES (1)", "INSERT INTO a VALUES (2)", ""},
		{"it only reads", "INSERT INTO a VALUES (1)", "TABLE a", ""},
	} {
		t.Log(test.name)
		execOnce(t, second, beginSerializable, "SELECT 1")
		execOnce(t, first, beginSerializable, test.first, "COMMIT")
		execOnce(t, second, test.second)
		if test.table != "" {
			requireNotSerializable(t, second, test.table)
			execOnce(t, second, beginSerializable, test.second)
		}
		execOnce(t, second, "COMMIT")
	}

	execOnce(t, second, beginSerializable, "SELECT 1")
	execOnce(t, first, beginSerializable, "INSERT INTO a VALUES (1)", "COMMIT", "ALTER TABLE a RENAME TO renamed")
	execOnce(t, second, "INSERT INTO b SELECT count(*) FROM renamed")
	requireNotSerializable(t, second, "of node 2")
	execOnce(t, first, "ALTER TABLE renamed RENAME TO a")
}

func serialLevels(t *testing.T, c *testcluster.Cluster) {
	first := c.Node(2).Connect()
	loses := func(db *pgx.Conn, detail string, begin ...string) {
		t.Helper()
		execOnce(t, db, append(begin, "INSERT INTO b SELECT count(*) FROM a")...)
		execOnce(t, first, beginSerializable, "INSERT INTO a VALUES (1)", "COMMIT")
		requireNotSerializable(t, db, detail)
	}
	const level = "default_transaction_isolation"
	loses(c.Node(1).Connect(), "public.a", "BEGIN", "set transaction isolation level Serializable")
	loses(c.Node(1).Connect(), "public.a", "SELECT set_config('"+level+"', 'serializable', false)", "BEGIN")
	loses(connectAs(t, c.Node(1), "plain", map[string]string{level: "serializable"}, nil), "public.a", "BEGIN")
	hidden := c.Node(1).Connect()
	loses(hidden, "did not collect", "DO $$BEGIN SET "+level+" = serializable; END$$", "BEGIN")
	loses(hidden, "public.a", "BEGIN")
}

// serialRace books a room if it is free, in blocks and in single statements, which the gateway repeats.
func serialRace(t *testing.T, c *testcluster.Cluster) {
	var dbs [2]*pgx.Conn
	for i := range dbs {
		dbs[i] = connectAs(t, c.Node(i+1), "postgres", map[string]string{"default_transaction_isolation": "serializable"}, nil)
	}
	execOnce(t, dbs[0], "CREATE TABLE booking (room int)")
	const book = "INSERT INTO booking SELECT %[1]v WHERE NOT EXISTS (SELECT FROM booking WHERE room = %[1]v)"
	counts := map[string]int{}
	for room := range 30 {
		sql := []string{fmt.Sprintf(book, room)}
		tell(t, counts, race(t, dbs, [2][]string{sql, sql}), mtm.CodeSerialization)
		errs := make(chan error)
		for _, db := range dbs {
			go func() { errs <- execIn(t.Context(), db, false, fmt.Sprintf(book, "$1::int"), 1000+room) }()
		}
		tell(t, counts, [2]error{<-errs, <-errs}, mtm.CodeSerialization)
	}
	t.Log(counts)
	require.Zero(t, one[int](t, dbs[0], "SELECT count(*) - count(DISTINCT room) FROM booking"))
	require.Greater(t, one[int](t, dbs[0], "SELECT count(*) FROM booking"), 30)
}

func serialSuccesses(t *testing.T, c *testcluster.Cluster) {
	const work = "INSERT INTO b SELECT count(*) FROM b"
	dbs := []*pgx.Conn{c.Node(1).Connect(), c.Node(2).Connect(), c.Node(3).Connect()}
	for _, db := range dbs { // a snapshot is taken by the first statement, not by BEGIN
		execOnce(t, db, beginSerializable)
	}
	for _, db := range dbs {
		execOnce(t, db, work, "COMMIT")
	}
	for _, db := range dbs {
		execOnce(t, db, beginSerializable, work, "COMMIT AND CHAIN", work, "COMMIT")
	}

	// As on one server, neither a transaction of this node nor one of a lower level is in the way.
	execOnce(t, dbs[0], beginSerializable, "INSERT INTO b SELECT count(*) FROM a")
	execOnce(t, c.Node(1).Connect(), beginSerializable, "INSERT INTO a VALUES (1)", "COMMIT")
	execOnce(t, dbs[1], "INSERT INTO a VALUES (1)")
	execOnce(t, dbs[0], "COMMIT")
}

func serialImport(t *testing.T, c *testcluster.Cluster) {
	exporter, importer := c.Node(1).Connect(), c.Node(1).Connect()
	execOnce(t, exporter, beginSerializable)
	snapshot := one[string](t, exporter, "SELECT pg_export_snapshot()")
	execOnce(t, c.Node(2).Connect(), beginSerializable, "INSERT INTO a VALUES (1)", "COMMIT")
	_, err := importer.Prepare(t.Context(), "import", "SET TRANSACTION SNAPSHOT '"+snapshot+"'")
	require.NoError(t, err)
	for range 2 { // the retry sends no Parse
		execOnce(t, importer, beginSerializable, "import", "INSERT INTO b SELECT count(*) FROM a")
		requireNotSerializable(t, importer, "public.a")
	}
	execOnce(t, exporter, "ROLLBACK")
}

func serialPrepared(t *testing.T, c *testcluster.Cluster) {
	const left, right = "INSERT INTO a SELECT count(*) FROM b", "INSERT INTO b SELECT count(*) FROM a"
	user, other := c.Node(1).Connect(), c.Node(2).Connect()
	execOnce(t, user, beginSerializable, left, "PREPARE TRANSACTION 'x'")
	execOnce(t, other, beginSerializable, right)
	execOnce(t, user, "COMMIT PREPARED 'x'")
	requireNotSerializable(t, other, "was prepared")

	execOnce(t, user, beginSerializable, left)
	execOnce(t, other, beginSerializable, right, "COMMIT")
	_, err := user.Exec(t.Context(), "PREPARE TRANSACTION 'x'")
	require.Equal(t, mtm.CodeSerialization, sqlState(err), "%v", err)

	execOnce(t, user, "BEGIN", left, "PREPARE TRANSACTION 'lower level'")
	execOnce(t, other, beginSerializable, right, "PREPARE TRANSACTION 'same node'", beginSerializable, right, "COMMIT")
	execOnce(t, user, "COMMIT PREPARED 'lower level'", "ROLLBACK PREPARED 'same node'")
	requireNonePrepared(t, c)
}

// serialRecovery has a transaction stay open while its node misses the commit that it conflicts with.
func serialRecovery(t *testing.T, c *testcluster.Cluster) {
	open, other := c.Node(3).Connect(), c.Node(1).Connect()
	execOnce(t, open, beginSerializable, "INSERT INTO b SELECT count(*) FROM a")
	c.Partition("1,2/3")
	await(t, c, "a commit without node 3", func() error {
		return pgx.BeginTxFunc(t.Context(), other, pgx.TxOptions{IsoLevel: pgx.Serializable}, func(pgx.Tx) error {
			return execIn(t.Context(), other, false, "INSERT INTO a SELECT count(*) FROM b")
		})
	})
	c.Heal()
	c.WaitOnline()
	requireNotSerializable(t, open, "recovered")
}
