package advise_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"unicode"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"mtm/internal/testutil/testsize"
	"mtm/operator/advise"
	"mtm/sql/schema"
	"mtm/testcluster"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// world is the database of a plain server, emptied for one test.
type world struct {
	*testing.T
	node *testcluster.Node
	conn *pgx.Conn
}

func (w world) exec(statements ...string) {
	w.Helper()
	for _, sql := range statements {
		_, err := w.conn.Exec(w.Context(), sql)
		require.NoError(w, err, sql)
	}
}

// forget drops the recorded statements.
func (w world) forget() { w.exec("SELECT ext.pg_stat_statements_reset()") }

func (w world) advise(role string) *advise.Report {
	w.Helper()
	config, err := pgx.ParseConfig(w.node.PgURL())
	require.NoError(w, err)
	config.User = role
	r, err := advise.Run(w.Context(), config)
	require.NoError(w, err)
	return r
}

// found has a line "kind: object" for each object.
func found(r *advise.Report) (lines []string) {
	for _, f := range r.Findings {
		for _, object := range f.Objects {
			lines = append(lines, fmt.Sprintf("%s: %s", f.Kind, object))
		}
	}
	return lines
}

func gaps(r *advise.Report) (kinds []advise.GapKind) {
	for _, g := range r.Gaps {
		kinds = append(kinds, g.Kind)
	}
	return kinds
}

func TestOnPlainServer(t *testing.T) {
	testsize.Long(t)
	node := testcluster.Start(t, testcluster.Options{
		Nodes: 1, PostgresOnly: true, Settings: []string{"shared_preload_libraries=pg_stat_statements", "fsync=off"},
	}).Node(1)
	conn := node.ConnectPg()
	world{t, node, conn}.exec("CREATE SCHEMA ext", "CREATE EXTENSION pg_stat_statements SCHEMA ext", "CREATE ROLE app LOGIN", "GRANT USAGE ON SCHEMA ext TO app")
	run := func(name string, test func(world)) {
		t.Run(name, func(t *testing.T) {
			w := world{t, node, conn}
			w.exec("RESET ALL; ALTER ROLE app RESET ALL; ALTER DATABASE postgres RESET ALL",
				"DROP SCHEMA public CASCADE; CREATE SCHEMA public; CREATE TABLE t (id serial PRIMARY KEY, n int, taken bool)")
			w.forget()
			w.exec("SELECT FROM t")
			test(w)
		})
	}
	for _, c := range cases {
		run(c.name, c.check)
	}
	run("its own statements", func(w world) {
		w.advise("postgres")
		require.Empty(w, w.advise("postgres").Findings)
	})
	run("long transactions", longTransactions)
	run("busy writers", busyWriters)
	run("what is not seen", whatIsNotSeen)
	run("ordinary role", ordinaryRole)
	run("no code of users runs", noCodeOfUsersRuns)
	run("text is bounded and printable", textIsBoundedAndPrintable)
	run("objects of mtm", objectsOfMtm)
	run("text that is not SQL", textThatIsNotSQL)
	run("beside the schema", besideTheSchema)
	run("newer features", newerFeatures)
	run("encoding", encodingCountsOnceThereAreTables)
	run("server settings", serverSettings) // last: it restarts the server
}

// twice runs the statements two times, so that they are no migration's.
func (w world) twice(statements ...string) { w.exec(slices.Repeat(statements, 2)...) }

func longTransactions(w world) {
	w.exec("INSERT INTO t VALUES (1)")
	const update = "UPDATE t SET n = 1 WHERE pg_sleep(%d) IS NOT NULL AND id IN (%s)"
	w.twice(fmt.Sprintf(update, 1, "1"))
	require.Equal(w, advise.RunsUnchanged, w.advise("postgres").Conclusion, "single statements are retried")

	w.forget()
	w.twice("BEGIN", fmt.Sprintf(update, 0, "1"), "COMMIT")
	w.exec(fmt.Sprintf(update, 1, "1"))
	require.Equal(w, advise.RunsUnchanged, w.advise("postgres").Conclusion, "one long run decides nothing")
	w.exec(fmt.Sprintf(update, 1, "1, 2, 3"))
	r := w.advise("postgres")
	require.Len(w, found(r), 1)
	require.Regexp(w, `^long-transaction: statement UPDATE t .*, which took \d`, found(r)[0])
	require.Equal(w, advise.NeedsSetting, r.Conclusion)
	require.Equal(w, advise.ManyWriters, r.Verdict)
	require.True(w, strings.HasPrefix(r.Summary, strict), r.Summary)
	require.Contains(w, r.Summary, r.Setting)

	w.exec(r.Setting)
	require.Equal(w, advise.RunsUnchanged, w.advise("postgres").Conclusion, "the setting is made")
	w.exec("ALTER DATABASE postgres RESET ALL")
	w.twice("BEGIN ISOLATION LEVEL REPEATABLE READ", "COMMIT")
	require.Equal(w, advise.RunsUnchanged, w.advise("postgres").Conclusion, "one server gives 40001 too")
}

func busyWriters(w world) {
	load := func(rows int) *advise.Report {
		w.exec("DELETE FROM t", fmt.Sprintf("INSERT INTO t SELECT generate_series(1, %d)", rows), "SELECT pg_stat_force_next_flush()")
		w.forget()
		w.exec(strings.Repeat("BEGIN; UPDATE t SET n = 1 WHERE id = 1; COMMIT;", 1000), "SELECT pg_stat_force_next_flush()")
		return w.advise("postgres")
	}
	require.Regexp(w, `^\[busy-writers: role postgres`, fmt.Sprint(found(load(100))))
	require.Empty(w, found(load(1)), "all write one row")
}

func whatIsNotSeen(w world) {
	w.exec("CREATE TABLE u (image oid)")
	w.forget()
	r := w.advise("postgres")
	require.Equal(w, []advise.GapKind{advise.StatementsNone, advise.OIDsUnknown}, gaps(r))
	require.Regexp(w, `^Runs unchanged with many writers, as far as could be read\. .*public\.u\.image`, r.Summary)
}

func ordinaryRole(w world) {
	w.exec("CREATE UNLOGGED TABLE u ()", "SELECT xmin FROM t", "SET ROLE app", "SELECT txid_current()", "RESET ROLE")
	r := w.advise("app")
	require.Equal(w, []string{"transaction-id: statement SELECT txid_current()", "unlogged-table: table public.u"}, found(r))
	require.Equal(w, []advise.GapKind{advise.WorkersHidden, advise.StatementsHidden, advise.SequencesHidden}, gaps(r))
	require.Contains(w, r.Summary, "pg_read_all_stats")

	w.exec("GRANT pg_monitor TO app; GRANT USAGE ON SCHEMA public TO app; GRANT SELECT ON t_id_seq TO app")
	r = w.advise("app")
	require.Contains(w, found(r), "row-version: statement SELECT xmin FROM t")
	require.Empty(w, r.Gaps)

	w.exec("REVOKE USAGE ON SCHEMA ext FROM app")
	require.Equal(w, []advise.GapKind{advise.StatementsHidden}, gaps(w.advise("app")))
	w.exec("GRANT USAGE ON SCHEMA ext TO app", "ALTER ROLE app SET default_transaction_isolation = 'repeatable read'")
	require.Equal(w, []advise.GapKind{advise.ServerIsolationHidden}, gaps(w.advise("app")))
}

func noCodeOfUsersRuns(w world) {
	w.exec("CREATE TABLE u AS SELECT g::oid AS kept FROM generate_series(1, 2000) g", "CREATE FUNCTION trap() RETURNS oid LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN 1; END'",
		"CREATE INDEX ON u (kept) WHERE kept > trap()", "CREATE OR REPLACE FUNCTION trap() RETURNS oid LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RAISE division_by_zero; END'")
	require.Equal(w, []string{"stored-oid: column public.u.kept"}, found(w.advise("postgres")))
	w.exec(`CREATE FUNCTION pg_get_userbyid(oid) RETURNS name LANGUAGE plpgsql AS 'BEGIN RAISE division_by_zero; END'`,
		`CREATE VIEW pg_stat_statements AS SELECT public.pg_get_userbyid(1)`, `ALTER DATABASE postgres SET search_path = public, pg_catalog`)
	require.Empty(w, w.advise("postgres").Gaps)
}

func textIsBoundedAndPrintable(w world) {
	w.exec("CREATE UNLOGGED TABLE \"a\x1b[2J\u009b\n\" ()", "SELECT xmin /* \x1b"+strings.Repeat("é", 500)+" */ FROM t")
	for i := range advise.MaxListed + 1 {
		w.exec(fmt.Sprintf("CREATE UNLOGGED TABLE u%d ()", i))
	}
	r := w.advise("postgres")
	require.Len(w, found(r), advise.MaxListed+3)
	require.False(w, strings.ContainsFunc(strings.Join(found(r), ""), unicode.IsControl))
	require.Less(w, strings.Count(r.Text(), "é"), advise.MaxStatement)
	require.Equal(w, advise.MaxListed, strings.Count(r.Text(), "    table "))
	require.Contains(w, r.Text(), "and 2 more")
	require.True(w, strings.HasPrefix(r.Text(), r.Summary+"\n"))
}

func objectsOfMtm(w world) {
	w.exec("CREATE SCHEMA mtm CREATE UNLOGGED TABLE state (x xid8)")
	require.Equal(w, []string{"reserved-name: schema mtm", "transaction-id: column mtm.state.x", "unlogged-table: table mtm.state"}, found(w.advise("postgres")))
	w.exec("CREATE TABLE mtm.sequences (seqid oid, stepped bool, set_increment int8, user_increment int8, user_start int8, user_min int8, user_max int8)")
	w.exec("CREATE FUNCTION mtm.outcome(text) RETURNS text RETURN txid_current()", "SELECT xmin FROM mtm.state", "SELECT xmin FROM t")
	r := w.advise("postgres")
	require.Equal(w, []string{"row-version: statement SELECT xmin FROM t"}, found(r))
	require.Equal(w, []advise.GapKind{advise.OtherNodes, advise.MtmdRole}, gaps(r))
	w.exec("CREATE ROLE daemon SUPERUSER; ALTER SCHEMA mtm OWNER TO daemon; SET ROLE daemon", "SELECT pg_export_snapshot()", "RESET ROLE")
	require.Equal(w, found(r), found(w.advise("postgres")))
	w.exec("DROP SCHEMA mtm CASCADE")
}

func textThatIsNotSQL(w world) {
	w.exec(`SET check_function_bodies = off`, `CREATE FUNCTION broken() RETURNS int LANGUAGE sql AS $$ SELECT ' $$`,
		`CREATE FUNCTION native() RETURNS void LANGUAGE c AS 'plpgsql', 'plpgsql_call_handler'`)
	r := w.advise("postgres")
	require.Equal(w, []advise.GapKind{advise.TextUnread}, gaps(r))
	require.Contains(w, r.Summary, "function public.broken(), function public.native()")
}

// besideTheSchema also shows that setup and init-cluster report the same.
func besideTheSchema(w world) {
	w.exec("CREATE SUBSCRIPTION inflow CONNECTION '' PUBLICATION p WITH (connect = false, slot_name = NONE)", "SELECT pg_create_physical_replication_slot('standby')",
		"ALTER ROLE app SET default_transaction_read_only = 'OFF'", "ALTER TABLE t ALTER id TYPE smallint",
		"CREATE EXTENSION tcn; UPDATE pg_extension SET extname = 'pg_cron' WHERE extname = 'tcn'")
	defer w.exec("DROP SUBSCRIPTION inflow", "SELECT pg_drop_replication_slot('standby')")
	w.forget()
	const ids = "public.t_id_seq with at most 2047 ids left for column public.t.id (smallint)"
	require.Equal(w, []string{
		"subscription: subscription inflow", "background-worker: extension pg_cron", "ids-run-out: sequence " + ids,
		"direct-writer: role app", "replication-slot: slot standby",
	}, found(w.advise("postgres")))

	facts, err := schema.ReadFacts(w.Context(), w.conn)
	require.NoError(w, err)
	details := map[string]string{}
	for _, c := range schema.Differences(facts) {
		details[c.Name] = c.Detail
	}
	require.Subset(w, details, map[string]string{"subscriptions": "inflow", "background_worker": "pg_cron", "ids_run_out": ids, "read_only_guard": "app"})
}

func newerFeatures(w world) {
	var want []string
	if w.conn.PgConn().ParameterStatus("server_version") >= "18" {
		w.exec("CREATE FUNCTION f() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO t DEFAULT VALUES; END'",
			"CREATE EVENT TRIGGER e ON login EXECUTE FUNCTION f()",
			"CREATE TABLE v (a int, b int GENERATED ALWAYS AS (a)); ALTER TABLE t ADD b int GENERATED ALWAYS AS (n)",
			"CREATE TABLE p (a int4range, b daterange, PRIMARY KEY (a, b WITHOUT OVERLAPS), CONSTRAINT k FOREIGN KEY (a, PERIOD b) REFERENCES p)")
		want = []string{"login-write: event trigger e", "replica-identity: table public.v"}
	}
	require.Equal(w, want, found(w.advise("postgres")))
}

func serverSettings(w world) {
	w.exec("ALTER DATABASE postgres SET pg_stat_statements.track_utility = off")
	require.Equal(w, []advise.GapKind{advise.StatementsNotTracked}, gaps(w.advise("postgres")))
	w.exec("ALTER DATABASE postgres RESET ALL",
		"ALTER SYSTEM SET shared_preload_libraries = plpgsql, tcn", "ALTER SYSTEM SET default_transaction_isolation = serializable")
	w.node.StopPostgres()
	w.node.StartPostgres()
	r := w.advise("postgres")
	require.Equal(w, []string{"serializable: default_transaction_isolation of the server", "preloaded-library: library tcn"}, found(r))
	require.Equal(w, []advise.GapKind{advise.StatementsNotPreloaded}, gaps(r))

	w.conn = w.node.ConnectPg()
	w.exec("DROP EXTENSION pg_stat_statements", "ALTER DATABASE postgres SET default_transaction_isolation = 'read committed'")
	r = w.advise("postgres")
	require.Equal(w, []advise.GapKind{advise.StatementsAbsent}, gaps(r))
	require.Regexp(w, `^Runs unchanged with many writers, as far as could be read\. .*Not read: .*CREATE EXTENSION pg_stat_statements`, r.Summary)
}

func encodingCountsOnceThereAreTables(w world) {
	w.exec("CREATE DATABASE bytes TEMPLATE template0 ENCODING WIN1252 LOCALE_PROVIDER libc LOCALE 'C'")
	require.Equal(w, []advise.GapKind{advise.OtherDatabases}, gaps(w.advise("postgres")))
	defer w.exec("DROP DATABASE bytes WITH (FORCE)")
	config := w.conn.Config()
	config.Database = "bytes"
	var err error
	w.conn, err = pgx.ConnectConfig(w.Context(), config)
	require.NoError(w, err)
	defer func() { _ = w.conn.Close(w.Context()) }()
	for _, want := range [][]string{nil, {"undecodable-text: encoding WIN1252"}} {
		r, err := advise.Run(w.Context(), config)
		require.NoError(w, err)
		require.Equal(w, want, found(r))
		w.exec("CREATE TABLE IF NOT EXISTS t (a text)")
	}
}
