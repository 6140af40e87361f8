package scenario

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
)

// These tests run on the cluster of TestTableLocksHoldOnAllNodes.

// owners returns a session on each node, as a new ordinary role that has a schema of its name.
func (c lockedCluster) owners(t *testing.T, role string) (first, second, third *pgx.Conn) {
	first, second, third = c.Node(1).Connect(), c.Node(2).Connect(), c.Node(3).Connect()
	sendEach(t, first, fmt.Sprintf("CREATE ROLE %[1]s CREATEROLE; CREATE SCHEMA AUTHORIZATION %[1]s; GRANT CREATE ON DATABASE %[2]s TO %[1]s", role, first.Config().Database))
	for _, db := range []*pgx.Conn{first, second, third} {
		sendEach(t, db, "SET SESSION AUTHORIZATION "+role)
	}
	return first, second, third
}

// sendQueued runs sql in the background, and returns once it waits for a lock of the cluster.
func (c lockedCluster) sendQueued(t *testing.T, db *pgx.Conn, sql string) <-chan error {
	t.Helper()
	watcher, pid := c.Node(3).Connect(), db.PgConn().PID()
	defer func() { _ = watcher.Close(t.Context()) }()
	done := sendAside(t, db, sql)
	await(t, c.Cluster, "a wait", func() error {
		if len(done) > 0 {
			t.Fatalf("%s did not wait: %v", sql, <-done)
		}
		return watcher.QueryRow(t.Context(), "SELECT FROM mtm.locks WHERE NOT granted AND locktype <> 'turn' AND $1 IN (pid, owner_pid)", pid).Scan()
	})
	return done
}

func inCode(sql string) string { return "DO $do$ BEGIN " + sql + "; END $do$" }

func laterCreatorWaits(t *testing.T, c lockedCluster) {
	first, second, _ := c.owners(t, "creator")
	sendEach(t, first, "CREATE TABLE base (id int PRIMARY KEY, v int); CREATE TABLE days (day int) PARTITION BY LIST (day)",
		"CREATE TABLE old1 ()")
	for i, test := range []struct{ sql, later, code string }{
		{sql: "CREATE TABLE x# (id serial PRIMARY KEY)", code: "42P07"},
		{sql: "CREATE TABLE IF NOT EXISTS x# (id int REFERENCES base)"},
		{sql: "CREATE TABLE x# AS SELECT 1", later: `CREATE VIEW creator."x#" AS SELECT 1`, code: "42P07"},
		{sql: "CREATE TABLE IF NOT EXISTS x# PARTITION OF days FOR VALUES IN (#)"},
		{sql: "CREATE TABLE x# PARTITION OF days FOR VALUES IN (#)", code: "42P07"},
		{sql: "CREATE TABLE x# PARTITION OF days FOR VALUES IN (#)", later: "CREATE TABLE IF NOT EXISTS y# PARTITION OF days FOR VALUES IN (-#)"},
		{sql: "CREATE UNIQUE INDEX x# ON base (v)", code: "42P07"},
		{sql: "CREATE INDEX ON base (v)"},
		{sql: "CREATE SEQUENCE IF NOT EXISTS x#"},
		{sql: "CREATE TYPE x# AS ENUM ()", later: "CREATE TABLE X# ()", code: "42710"},
		{sql: "CREATE SCHEMA x#", code: "42P06"},
		{sql: "CREATE SCHEMA IF NOT EXISTS x#"},
		{sql: "CREATE FUNCTION x#(int) RETURNS int RETURN 1", code: "42723"},
		{sql: "CREATE OR REPLACE FUNCTION x0() RETURNS int RETURN #"},
		{sql: "CREATE ROLE x#", code: "42710"},
		{sql: "CREATE EXTENSION IF NOT EXISTS citext; DROP EXTENSION citext"},
		{sql: "CREATE TABLE x# ()", later: "ALTER TABLE old1 RENAME TO x#", code: "42P07"},
	} {
		for j, wrap := range []func(string) string{strings.Clone, inCode} {
			number := strings.NewReplacer("#", fmt.Sprint(100+2*i+j))
			sendEach(t, first, "BEGIN", wrap(number.Replace(test.sql)))
			later := wrap(number.Replace(cmp.Or(test.later, test.sql)))
			done := c.sendQueued(t, second, later)
			sendEach(t, first, "COMMIT")
			err := <-done
			require.Equal(t, test.code, sqlState(err), "%s: %v", later, err)
		}
	}
}

func creatorCatchesTheError(t *testing.T, c lockedCluster) {
	first, second, third := c.owners(t, "catcher")
	sendEach(t, first, "CREATE TABLE log (day int); CREATE TABLE seen (what text)", `CREATE FUNCTION route() RETURNS trigger LANGUAGE plpgsql AS $$
		BEGIN
			EXECUTE format('CREATE TABLE log_%s () INHERITS (log)', NEW.day);
			RETURN NULL;
		EXCEPTION WHEN duplicate_table OR lock_not_available THEN
			INSERT INTO seen VALUES (SQLSTATE);
			RETURN NULL;
		END $$`, "CREATE TRIGGER route BEFORE INSERT ON log FOR EACH ROW EXECUTE FUNCTION route()")
	sendEach(t, first, "BEGIN", "INSERT INTO log VALUES (1)")
	sendEach(t, second, "BEGIN")
	done := c.sendQueued(t, second, "INSERT INTO log VALUES (1)")
	sendEach(t, third, "SET lock_timeout = 100", "INSERT INTO log VALUES (1)", "RESET lock_timeout")
	sendEach(t, first, "COMMIT")
	require.NoError(t, <-done)
	sendEach(t, second, "COMMIT")
	require.Equal(t, "42P07 55P03", one[string](t, first, "SELECT string_agg(what, ' ' ORDER BY what) FROM seen"))
}

func nameWaitsEnd(t *testing.T, c lockedCluster) {
	first, second, _ := c.owners(t, "namer")
	for i, wrap := range []func(string) string{strings.Clone, inCode} {
		create := func(name string) string { return wrap(fmt.Sprintf("CREATE TABLE IF NOT EXISTS %s%d ()", name, i)) }
		sendEach(t, first, "BEGIN", "SAVEPOINT s", create("a"))
		for setting, code := range map[string]string{"lock_timeout": "55P03", "statement_timeout": "57014"} {
			sendEach(t, second, "SET "+setting+" = 300")
			require.Equal(t, code, sqlState(sendOnce(t, second, create("a"))), setting)
			sendEach(t, second, "RESET "+setting)
		}
		done := c.sendQueued(t, second, create("a"))
		require.NoError(t, second.PgConn().CancelRequest(t.Context()))
		require.Equal(t, "57014", sqlState(<-done))

		done = c.sendQueued(t, second, create("a"))
		sendEach(t, first, "ROLLBACK TO s")
		require.NoError(t, <-done)

		sendEach(t, first, create("a"), create("b")) // a name that exists is not locked
		sendEach(t, second, "BEGIN", create("a"), create("c"))
		done = c.sendQueued(t, first, create("c")+"; COMMIT")
		codes := []string{sqlState(sendOnce(t, second, create("b"))), sqlState(<-done)}
		require.ElementsMatch(t, []string{"", "40P01"}, codes)
		sendEach(t, first, "ROLLBACK")
		sendEach(t, second, "ROLLBACK")
	}
}

func nestedDDLWaitsForReader(t *testing.T, c lockedCluster) {
	db, reader, other := c.owners(t, "retirer")
	sendEach(t, db, "CREATE TABLE beside (id serial PRIMARY KEY); CREATE MATERIALIZED VIEW sums AS SELECT 1; CREATE VIEW shown AS SELECT 1 n")
	for _, code := range []string{
		"DROP TABLE part", "ALTER TABLE report ADD v int", "TRUNCATE report", "LOCK report; INSERT INTO beside DEFAULT VALUES",
		"DROP TYPE mood CASCADE", "REFRESH MATERIALIZED VIEW sums", "CREATE OR REPLACE VIEW shown AS SELECT 2 n",
		"EXECUTE 'INSERT INTO beside DEFAULT VALUES; COMMENT ON TABLE beside IS NULL; DROP TABLE ' || 'part'",
	} {
		for _, end := range []string{"", "; COMMIT"} {
			sendEach(t, db, `DROP TABLE IF EXISTS report; DROP TYPE IF EXISTS mood; CREATE TYPE mood AS ENUM ();
				CREATE TABLE report (day int, m mood) PARTITION BY LIST (day); CREATE TABLE part PARTITION OF report DEFAULT`,
				"CREATE OR REPLACE PROCEDURE retire() LANGUAGE plpgsql AS $$ BEGIN "+code+end+"; END $$")
			sendEach(t, reader, "BEGIN", "SELECT FROM report, sums, shown")
			sendEach(t, db, "SET lock_timeout = 100")
			require.Equal(t, "55P03", sqlState(sendOnce(t, db, "CALL retire()")), code+end)
			sendEach(t, db, "RESET lock_timeout")
			done := c.sendQueued(t, db, "CALL retire()")
			require.NoError(t, db.PgConn().CancelRequest(t.Context()))
			require.Equal(t, "57014", sqlState(<-done), code+end)

			done = c.sendQueued(t, db, "CALL retire()")
			sendEach(t, other, "INSERT INTO beside DEFAULT VALUES")
			sendEach(t, reader, "TABLE report", "COMMIT")
			require.NoError(t, <-done, code+end)
		}
	}
}

func nestedNoWait(t *testing.T, c lockedCluster) {
	db, user, _ := c.owners(t, "hurrier")
	sendEach(t, db, "CREATE TABLE busy (id int); CREATE TABLE notes (id int)",
		"CREATE FUNCTION grab() RETURNS void LANGUAGE plpgsql AS $$ BEGIN EXECUTE format('LOCK %I IN SHARE MODE NOWAIT', 'busy'); END $$",
		"CREATE PROCEDURE tidy() LANGUAGE plpgsql AS $$ BEGIN LOCK busy NOWAIT; INSERT INTO notes VALUES (1); COMMIT; END $$")
	statements := []string{
		inCode("LOCK busy NOWAIT; ALTER TABLE busy ADD v int"), inCode("LOCK busy NOWAIT; TRUNCATE busy"), inCode("LOCK busy NOWAIT"),
		"SELECT grab()", "CALL tidy()",
	}
	sendEach(t, user, "BEGIN", "INSERT INTO busy VALUES (1)")
	for _, sql := range statements {
		require.Equal(t, "55P03", sqlState(sendOnce(t, db, sql)), sql)
	}
	sendEach(t, db, "BEGIN")
	_, err := db.Exec(t.Context(), "SELECT grab(), $1::int", 1)
	require.Equal(t, "55P03", sqlState(err))
	sendEach(t, db, "ROLLBACK", inCode("BEGIN LOCK busy NOWAIT; DROP TABLE busy; EXCEPTION WHEN lock_not_available THEN INSERT INTO notes VALUES (2); END"))
	require.Equal(t, 2, one[int](t, db, "SELECT sum(id)::int FROM notes"))

	sendEach(t, user, "COMMIT", "BEGIN", "TABLE busy")
	done := c.sendQueued(t, db, inCode("LOCK busy; COMMENT ON TABLE notes IS NULL")) // the session has forgotten NOWAIT
	sendEach(t, user, "COMMIT")
	require.NoError(t, <-done)
	for _, sql := range statements {
		sendEach(t, db, sql)
	}
	for _, sql := range []string{inCode("PERFORM grab(); PERFORM 1 / 0"), "SELECT 1; " + inCode("PERFORM grab(); PERFORM 1 / 0") + "; SELECT 1"} {
		require.Equal(t, "22012", sqlState(sendOnce(t, db, sql)), sql)
	}
	sendEach(t, db, "BEGIN", "SELECT grab()")
	c.awaitRows(t, 2, "hurrier.busy", "ShareLock")
	sendEach(t, db, "COMMIT")
	c.awaitRows(t, 2, "hurrier.busy", "")
}

// The reader has locked the view on its node, and queues at the table.
func viewDDLPassesQueuedReader(t *testing.T, c lockedCluster) {
	db, reader, _ := c.owners(t, "viewer")
	sendEach(t, db, "CREATE TABLE base (id int); CREATE VIEW shown AS TABLE base",
		"BEGIN", "ALTER TABLE base ADD v int", "CREATE OR REPLACE VIEW shown AS TABLE base")
	read := sendAside(t, reader, "SELECT FROM shown")
	c.awaitRows(t, 2, "viewer.base", "AccessExclusiveLock AccessShareLock?")
	sendEach(t, db, "COMMIT")
	require.NoError(t, <-read)
	sendEach(t, reader, "SELECT v FROM shown")
}

func nestedDDLDeadlocks(t *testing.T, c lockedCluster) {
	db, reader, _ := c.owners(t, "cyclist")
	sendEach(t, db, "CREATE TABLE report (id int); CREATE MATERIALIZED VIEW sums AS SELECT 1")
	for _, code := range []string{"TRUNCATE report", "ALTER TABLE report ADD v int", "REFRESH MATERIALIZED VIEW sums"} {
		sendEach(t, reader, "BEGIN", "SELECT FROM report, sums")
		done := c.sendQueued(t, db, "SELECT pg_advisory_xact_lock(87); "+inCode(code))
		codes := []string{sqlState(sendOnce(t, reader, "SELECT pg_advisory_xact_lock(87)"))}
		sendEach(t, reader, "ROLLBACK")
		require.ElementsMatch(t, []string{"", "40P01"}, append(codes, sqlState(<-done)), code)
	}
}

func undoneNestedDDLUnlocks(t *testing.T, c lockedCluster) {
	db, _, _ := c.owners(t, "undoer")
	blocker := c.Node(1).Connect()
	sendEach(t, db, "CREATE TABLE tried (id int); CREATE TABLE pause ()")
	sendEach(t, blocker, "BEGIN", "LOCK undoer.pause")
	done := sendAside(t, db, inCode("BEGIN ALTER TABLE tried DROP missing; EXCEPTION WHEN undefined_column THEN END; PERFORM FROM pause"))
	c.awaitRows(t, 1, "undoer.pause", "AccessExclusiveLock AccessShareLock?")
	c.awaitRows(t, 2, "undoer.tried", "")
	sendEach(t, blocker, "COMMIT")
	require.NoError(t, <-done)
}

// A reader on node 2 would keep each of these statements waiting, if it locked the table there.
func nestedDDLLocksNoOtherTable(t *testing.T, c lockedCluster) {
	db, _, _ := c.owners(t, "tenant")
	admin, reader := c.Node(1).Connect(), c.Node(2).Connect()
	sendEach(t, admin, "CREATE TABLE public.theirs (id int); CREATE TABLE public.template (id int); ALTER TABLE public.template OWNER TO tenant")
	sendEach(t, reader, "BEGIN", "SELECT FROM public.theirs, public.template")
	require.Equal(t, "42501", sqlState(sendOnce(t, db, inCode("DROP TABLE theirs"))))
	sendEach(t, db, inCode("CREATE TABLE template (id int); ALTER TABLE template ADD v int"))

	// The session's mailbox has had a request, and the gateway would answer there.
	mailbox := one[string](t, db, "SHOW mtm.mailbox")
	const id = "00000000-0000-0000-0000-000000000000"
	sendEach(t, db, inCode("RAISE INFO '"+mailbox+" "+id+"' USING ERRCODE = 'MTM04'; PERFORM pg_sleep(0.5)"))
	require.NotContains(t, one[string](t, c.Node(1).ConnectPg(), "SELECT pg_read_file(mtm.mailbox_file($1))", "answer_"+mailbox), id, "the gateway has answered")
	sendEach(t, reader, "COMMIT")
}
