package scenario

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

const receipts = `CREATE TABLE tills (id int PRIMARY KEY, batch int); INSERT INTO tills VALUES (1, 1), (2, 1); CREATE TABLE receipts (batch int);
	GRANT ALL ON tills, receipts TO plain`

// serialReports enters a receipt while its batch is closed, and has a report on another node see only the closing.
func serialReports(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	execSQL(t, c.Node(1).Connect(), receipts)
	settings := map[string]string{"default_transaction_isolation": "serializable", "enable_seqscan": "off"}
	clerk, closer := connectAs(t, c.Node(1), "plain", settings, nil), connectAs(t, c.Node(1), "plain", settings, nil)
	auditor := connectAs(t, c.Node(2), "plain", settings, nil)
	const sum = "SELECT count(*) FROM receipts WHERE batch < (SELECT batch FROM tills WHERE id = 1)"
	enter := func(closed int) {
		execOnce(t, clerk, "BEGIN", "INSERT INTO receipts SELECT batch FROM tills WHERE id = 1")
		execOnce(t, closer, fmt.Sprint("UPDATE tills SET batch = batch + 1 WHERE id = ", closed))
	}
	for _, report := range [][]string{{sum}, {"BEGIN", sum, "COMMIT"}, {"BEGIN READ ONLY", sum, "ROLLBACK"}, {"BEGIN READ ONLY; " + sum + "; COMMIT"}} {
		enter(1)
		execOnce(t, auditor, report...)
		requireNotSerializable(t, clerk, "read-only transaction on another node")

		enter(2) // the same table, but another row
		execOnce(t, auditor, report...)
		execOnce(t, clerk, "COMMIT")
	}

	enter(1)
	execOnce(t, auditor, "BEGIN", sum)
	execOnce(t, clerk, "COMMIT")
	requireNotSerializable(t, auditor, "lack one that precedes it")

	execOnce(t, auditor, "BEGIN READ ONLY", sum, "SAVEPOINT s") // it is checked once, and a chained one anew
	enter(1)
	execOnce(t, clerk, "COMMIT")
	execOnce(t, auditor, "ROLLBACK TO s", sum, "COMMIT AND CHAIN", sum, "COMMIT")

	execOnce(t, closer, "BEGIN", "UPDATE tills SET batch = batch + 1 WHERE id = 1", "PREPARE TRANSACTION 'closing'")
	execOnce(t, clerk, "BEGIN", "INSERT INTO receipts SELECT batch FROM tills WHERE id = 1")
	execOnce(t, closer, "COMMIT PREPARED 'closing'")
	execOnce(t, connectAs(t, c.Node(2), "plain", nil, nil), "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; "+sum)
	requireNotSerializable(t, clerk, "read-only transaction on another node")

	execOnce(t, closer, "BEGIN ISOLATION LEVEL READ COMMITTED", "INSERT INTO receipts VALUES (0)", "COMMIT")

	execOnce(t, auditor, "BEGIN", sum) // before the closing
	enter(1)
	execOnce(t, auditor, "COMMIT", "BEGIN ISOLATION LEVEL REPEATABLE READ", sum, "COMMIT")
	execOnce(t, clerk, "COMMIT")
}

// hiddenReads each make a write of table w read a table that the statement does not name, or names only as its target.
var hiddenReads = []struct{ define, write string }{
	{"CREATE POLICY p ON w AS RESTRICTIVE FOR INSERT WITH CHECK (NOT EXISTS (SELECT FROM w b WHERE b.v = -w.v))", "INSERT INTO w VALUES (1, 1)"},
	{"CREATE POLICY p ON w AS RESTRICTIVE FOR INSERT WITH CHECK ((SELECT v FROM w WHERE ctid = '(0,1)') = 0)", "INSERT INTO w VALUES (1, 1)"},
	{"CREATE POLICY p ON w AS RESTRICTIVE WITH CHECK (v NOT IN (SELECT -v FROM r))", "INSERT INTO w VALUES (1, 1)"},
	{"ALTER TABLE w ADD CHECK (rows_of_w() >= 0)", "INSERT INTO w VALUES (1, 1)"},
	{"ALTER TABLE w ALTER v SET DEFAULT rows_of_w()", "INSERT INTO w VALUES (1)"},
	{"CREATE RULE also AS ON INSERT TO w DO ALSO INSERT INTO r SELECT 1, count(*) FROM w", "INSERT INTO w VALUES (1, 1)"},
	{"CREATE VIEW v AS SELECT * FROM w WHERE v NOT IN (SELECT -v FROM w) WITH CHECK OPTION; GRANT ALL ON v TO plain", "INSERT INTO v VALUES (1, 1)"},
	{"CREATE DOMAIN d AS int CHECK (rows_of_w() >= 0); CREATE TABLE typed (d d); GRANT ALL ON typed TO plain", "INSERT INTO typed VALUES (1)"},
	{"CREATE UNIQUE INDEX ON w (id); ALTER TABLE w ADD FOREIGN KEY (v) REFERENCES w (id)", "INSERT INTO w VALUES (1, 0)"},
	{"", "INSERT INTO r SELECT 1, count(*) FROM ts_stat('SELECT to_tsvector(v::text) FROM w')"},
	{"", "INSERT INTO r VALUES (1, length(table_to_xml('w', true, true, '')::text))"},
}

const hiddenSchema = `CREATE SCHEMA hidden%[1]d; GRANT USAGE ON SCHEMA hidden%[1]d TO plain; SET search_path = hidden%[1]d;
	CREATE TABLE w (id int, v int); CREATE TABLE r (id int, v int); INSERT INTO w VALUES (0, 0); GRANT ALL ON w, r TO plain;
	ALTER TABLE w ENABLE ROW LEVEL SECURITY; CREATE POLICY see ON w FOR SELECT USING (true); CREATE POLICY add ON w FOR INSERT WITH CHECK (true);
	CREATE POLICY change ON w FOR UPDATE USING (true); CREATE FUNCTION rows_of_w() RETURNS int STABLE RETURN (SELECT count(*) FROM w);`

const predicateLocks = `SELECT ARRAY(SELECT DISTINCT c.oid::regclass::text FROM pg_locks l LEFT JOIN pg_index i ON indexrelid = l.relation
	JOIN pg_class c ON c.oid = coalesce(indrelid, l.relation) WHERE mode = 'SIReadLock' AND relnamespace::regnamespace::text = $2
		AND virtualtransaction = (SELECT virtualtransaction FROM pg_locks WHERE pid = $1 AND locktype = 'virtualxid'))`

// serialHiddenReads requires a conflict about each table on which PostgreSQL itself has a predicate lock.
func serialHiddenReads(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	owner, direct, remote := c.Node(1).Connect(), c.Node(1).ConnectPg(), c.Node(2).Connect()
	begin := func(db *pgx.Conn, write string) { execOnce(t, db, "SELECT 1", beginSerializable, write) }
	for i, way := range hiddenReads {
		schema := fmt.Sprint("hidden", i)
		execSQL(t, owner, fmt.Sprintf(hiddenSchema, i)+way.define)
		db := connectAs(t, c.Node(1), "plain", map[string]string{"search_path": schema}, nil) // a failed commit may end the session
		begin(db, way.write)
		read := one[[]string](t, direct, predicateLocks, db.PgConn().PID(), schema)
		execOnce(t, db, "ROLLBACK")
		require.NotEmpty(t, read, way)
		for n, table := range read {
			begin(db, way.write)
			execOnce(t, remote, beginSerializable, fmt.Sprintf("INSERT INTO %s VALUES (%d, NULL)", table, 100+n), "COMMIT")
			t.Log(way)
			requireNotSerializable(t, db, table)
		}
	}
}
