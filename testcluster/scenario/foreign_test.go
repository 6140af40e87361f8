package scenario

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testpg"
	"mtm/testcluster"
)

// mover is an ordinary role with the table bills, and the foreign table attic, whose server refuses to commit the number 13.
type mover struct {
	c   *testcluster.Cluster
	db  *pgx.Conn // the role's, on node 1
	far *pgx.Conn
}

func newMover(t *testing.T, c *testcluster.Cluster) mover {
	server, admin := testpg.New(t), c.Node(1).Connect()
	far, err := pgx.Connect(t.Context(), server.DSN("postgres"))
	require.NoError(t, err)
	execAll(t, far, "CREATE TABLE lucky AS SELECT nullif(generate_series(1, 200), 13) n", "ALTER TABLE lucky ADD UNIQUE (n)",
		"CREATE TABLE attic (n int REFERENCES lucky (n) INITIALLY DEFERRED)")
	execAll(t, admin, "CREATE ROLE mover LOGIN", "CREATE SCHEMA AUTHORIZATION mover", "CREATE EXTENSION postgres_fdw",
		fmt.Sprintf("CREATE SERVER far FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '%d', dbname 'postgres')", server.Port),
		"GRANT USAGE ON FOREIGN SERVER far TO mover", "CREATE USER MAPPING FOR public SERVER far OPTIONS (user 'postgres', password_required 'false')")
	m := mover{c, connectAs(t, c.Node(1), "mover", nil, nil), far}
	execAll(t, m.db, "CREATE TABLE bills (n int PRIMARY KEY)", "CREATE FOREIGN TABLE attic (n int) "+toAttic)
	execAll(t, admin, "CREATE VIEW mover.lent AS TABLE mover.attic", "GRANT SELECT ON mover.lent TO mover")
	return m
}

const toAttic = "SERVER far OPTIONS (schema_name 'public', table_name 'attic')"

func (m mover) drop(t *testing.T) {
	require.NoError(t, m.far.Close(t.Context()))
	execAll(t, m.c.Node(1).Connect(), "DROP SCHEMA mover CASCADE", "DROP EXTENSION postgres_fdw CASCADE", "DROP OWNED BY mover", "DROP ROLE mover")
}

// readUnseen begins a transaction that reads attic in such a way that no check precedes its COMMIT. It returns the foreign backend's process.
func (m mover) readUnseen(t *testing.T) (pid int) {
	execAll(t, m.c.Node(1).Connect(), "REVOKE ALL ON mover.attic FROM mover")
	execAll(t, m.db, "BEGIN", "TABLE lent")
	return m.farBackend(t)
}

func (m mover) farBackend(t *testing.T) (pid int) {
	return one[int](t, m.far, "SELECT pid FROM pg_stat_activity WHERE application_name = 'postgres_fdw' AND state = 'idle in transaction'")
}

func (m mover) requireRows(t *testing.T, bills, attic int, why string) {
	t.Helper()
	for _, n := range m.c.Nodes() {
		require.Equal(t, bills, one[int](t, n.Connect(), "SELECT count(*) FROM mover.bills"), why)
	}
	require.Equal(t, attic, one[int](t, m.far, "SELECT count(*) FROM attic"), why)
}

func foreignTables(t *testing.T, c *testcluster.Cluster) {
	m := newMover(t, c)
	defer m.drop(t)
	execAll(t, m.db, "INSERT INTO bills VALUES (13)", "INSERT INTO attic VALUES (1)", "CREATE SEQUENCE numbers",
		"CREATE FUNCTION store(n int) RETURNS int LANGUAGE sql AS 'INSERT INTO attic VALUES (n) RETURNING n'",
		"CREATE FUNCTION clear() RETURNS void LANGUAGE plpgsql AS 'BEGIN TRUNCATE attic; END'",
		"CREATE FUNCTION stores() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM store(NEW.n); RETURN NULL; END'",
		"CREATE TABLE logged (n int)", "CREATE CONSTRAINT TRIGGER stores AFTER INSERT ON logged INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION stores()",
		"CREATE TABLE parts (n int) PARTITION BY LIST (n)", "CREATE TABLE near PARTITION OF parts DEFAULT",
		"CREATE FOREIGN TABLE distant PARTITION OF parts FOR VALUES IN (7, 13) "+toAttic)
	for _, script := range []string{
		"WITH moved AS (DELETE FROM bills RETURNING n) INSERT INTO attic TABLE moved",
		"DELETE FROM bills RETURNING store(n)",
		"INSERT INTO logged VALUES (13)",
		"INSERT INTO parts VALUES (1), (13)",
		"BEGIN|DELETE FROM bills|UPDATE attic SET n = 13|COMMIT",
		"BEGIN ISOLATION LEVEL REPEATABLE READ|DELETE FROM bills|TRUNCATE attic|COMMIT",
		"BEGIN|DELETE FROM bills|SELECT clear()|COMMIT",
		"BEGIN|DELETE FROM bills|DECLARE c CURSOR WITH HOLD FOR SELECT store(13)|COMMIT",
		"BEGIN|SELECT store(13), pg_logical_emit_message(true, 'moved', '13')|COMMIT",
		"BEGIN|CREATE FOREIGN TABLE brief (n int) " + toAttic + "|INSERT INTO brief VALUES (13)|DROP FOREIGN TABLE brief|DELETE FROM bills|COMMIT",
		"DO $$ BEGIN DELETE FROM bills; EXECUTE concat('INSERT INTO at', 'tic VALUES (13)'); COMMIT; END $$",
		"DO $$ BEGIN DELETE FROM bills; EXECUTE concat('TRUN', 'CATE attic'); END $$",
	} {
		require.ErrorContains(t, lastOf(t, m.db, script), "both to a foreign table and to the cluster (SQLSTATE 0A000)", script)
		m.requireRows(t, 1, 1, script)
	}
	execAll(t, m.db, "BEGIN", "DELETE FROM bills")
	_, err := m.db.PgConn().CopyFrom(t.Context(), strings.NewReader("13\n"), "COPY attic FROM STDIN")
	require.NoError(t, err)
	require.Equal(t, "0A000", stateOf(t, m.db, "COMMIT"))

	for _, sql := range []string{"INSERT INTO attic VALUES (13)", "INSERT INTO attic SELECT 13 FROM nextval('numbers')", "INSERT INTO parts VALUES (13)"} {
		require.Equal(t, "23503", stateOf(t, m.db, sql), sql)
	}
	m.requireRows(t, 1, 1, "after the foreign server's refusals")
	execAll(t, m.db, "INSERT INTO attic SELECT 2 FROM nextval('numbers')", "INSERT INTO parts VALUES (7)", "INSERT INTO parts VALUES (8)",
		"INSERT INTO bills SELECT max(n) + 1000 FROM attic",
		"BEGIN", "SAVEPOINT s", "SELECT store(13)", "ROLLBACK TO s", "INSERT INTO bills VALUES (2)", "COMMIT",
		"BEGIN", "TABLE attic", "ALTER FOREIGN TABLE attic ALTER n SET DEFAULT 1", "COMMIT",
		"DO $$ BEGIN PERFORM store(3); COMMIT; INSERT INTO bills VALUES (3); END $$")
	m.requireRows(t, 4, 4, "what writes one side only")

	execAll(t, m.db, "BEGIN", "TABLE attic", "DELETE FROM bills")
	execSQL(t, m.far, fmt.Sprintf("SELECT pg_terminate_backend(%d, 60000)", m.farBackend(t)))
	require.NotEmpty(t, stateOf(t, m.db, "COMMIT"))
	m.requireRows(t, 4, 4, "a server that was read is gone")

	execSQL(t, m.far, fmt.Sprintf("SELECT pg_terminate_backend(%d, 60000)", m.readUnseen(t)))
	require.ErrorContains(t, lastOf(t, m.db, "DELETE FROM bills|COMMIT"), "is committed, but what it did on this node alone is lost (SQLSTATE 08007)")
	m.requireRows(t, 0, 4, "it is missed only after the decision")
}

// lastOf runs the statements that | separates, and returns the error of the last one.
func lastOf(t *testing.T, db *pgx.Conn, script string) error {
	t.Helper()
	statements := strings.Split(script, "|")
	last := len(statements) - 1
	execAll(t, db, statements[:last]...)
	return errOf(db.Exec(t.Context(), statements[last]))
}
