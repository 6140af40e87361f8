package advise_test

import (
	"slices"
	"strings"

	"github.com/stretchr/testify/require"

	"mtm/operator/advise"
)

// useCase is what an application does, and all that is to be found of it. Table t (id serial, n int, taken bool) exists.
type useCase struct {
	name    string
	sql     []string
	want    []string // how each line of found begins; versions differ in the constants that they keep
	verdict string   // how the summary begins
}

const (
	many    = "Runs unchanged"
	strict  = "Needs this setting: mtm.turns = strict"
	one     = "Needs one writer"
	refused = "Cannot run"
)

var conclusions = map[string]advise.Conclusion{many: advise.RunsUnchanged, strict: advise.NeedsSetting, one: advise.NeedsOneWriter, refused: advise.CannotRun}

func (c useCase) check(w world) {
	w.exec(c.sql...)
	w.exec("SELECT FROM t")
	r := w.advise("postgres")
	got := found(r)
	require.Len(w, got, len(c.want), "%q", got)
	for i, want := range c.want {
		require.True(w, strings.HasPrefix(got[i], want), "want %q in %q", want, got)
	}
	require.Empty(w, r.Gaps)
	require.True(w, strings.HasPrefix(r.Summary, c.verdict), r.Summary)
	require.Equal(w, conclusions[c.verdict], r.Conclusion)
	require.NotContains(w, r.Summary, " if ")
	if c.verdict == one {
		whole := slices.ContainsFunc(got, func(line string) bool { return strings.HasPrefix(line, "transaction-id:") })
		require.Equal(w, !whole, r.Setting == "ALTER DATABASE postgres SET mtm.route = leader", r.Summary)
	}
	if c.verdict != refused {
		require.Equal(w, c.verdict == one, r.Verdict == advise.ChooseOneWriter)
	}
}

// function defines f, in PL/pgSQL.
func function(body string) string {
	return "CREATE FUNCTION f() RETURNS void LANGUAGE plpgsql AS $f$ DECLARE q text; BEGIN " + body + "; END $f$"
}

var cases = []useCase{
	{"add-column-refuses-writer", []string{
		"ALTER TABLE t ADD note text", "ALTER TABLE t DROP note", "ALTER TABLE t ADD note text", "CREATE INDEX CONCURRENTLY ON t (n)", "CREATE INDEX CONCURRENTLY ON t (n)",
	},
		[]string{"table-lock: statement ALTER TABLE t ADD note text"}, many},
	{"advisory-in-function", []string{function("PERFORM pg_advisory_xact_lock(1)")},
		[]string{"advisory-lock-in-function: function public.f()"}, many},
	{"advisory-in-pg-locks", []string{"SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND (classid, objid, objsubid) = (7, 42, 2)"},
		[]string{"advisory-lock-lookup: statement SELECT count(*) FROM pg_locks"}, one},
	{"cancel-by-pid", []string{"SELECT pg_backend_pid()", "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE false"},
		[]string{"cancel-by-pid: statement SELECT pg_cancel_backend(", "other-sessions: statement SELECT pg_backend_pid()", "other-sessions: statement SELECT pg_cancel"}, one},
	{"hash-of-an-oid", []string{"CREATE TABLE h (r regclass) PARTITION BY HASH (r)"}, []string{"oid-dependent: partition key of table public.h", "stored-oid: column public.h.r"}, refused},
	{"exported-snapshot", []string{"SELECT pg_export_snapshot()"}, []string{"exported-snapshot: statement SELECT pg_export_snapshot()"}, one},
	{"get-or-create", []string{"BEGIN", "INSERT INTO t VALUES (1) ON CONFLICT DO NOTHING", "COMMIT"}, nil, many},
	{"ids-step-by-16", []string{"SELECT setval('t_id_seq', max(id)) FROM t"}, []string{"dense-ids: statement SELECT setval("}, many},
	{"lock-row-claim", []string{"BEGIN", "UPDATE t SET taken = true WHERE NOT taken", "COMMIT"}, nil, many},
	{"row-lock-as-mutex", []string{ // the client's own clause waits across nodes
		"SELECT count(*) FROM (SELECT FROM t FOR NO KEY UPDATE SKIP LOCKED) s",
		function("PERFORM FROM t FOR NO KEY UPDATE SKIP LOCKED"), "CREATE VIEW v AS SELECT id FROM t FOR UPDATE",
	}, []string{"row-lock-in-function: function public.f()", "row-lock-in-function: view public.v"}, many},
	{"serializable-notify", []string{
		"CREATE FUNCTION wake() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NOTIFY jobs; RETURN NULL; END $$",
		"CREATE TRIGGER wake AFTER INSERT ON t EXECUTE FUNCTION wake()", "BEGIN ISOLATION LEVEL SERIALIZABLE", "INSERT INTO t VALUES (1)", "COMMIT",
	}, []string{"serializable-notify: function public.wake()", "serializable: statement BEGIN"}, refused},
	{"serializable-own-rows", []string{"BEGIN ISOLATION LEVEL SERIALIZABLE", "UPDATE t SET n = 1 WHERE id = 1000", "COMMIT"},
		[]string{"serializable: statement BEGIN ISOLATION LEVEL SERIALIZABLE"}, one},
	{"type-oid", []string{"CREATE TYPE mood AS ENUM ('ok', 'sad')"}, []string{"type-oid: enum public.mood"}, many},
	{"unlogged-leader", []string{"CREATE UNLOGGED TABLE leader (name text PRIMARY KEY)"}, []string{"unlogged-table: table public.leader"}, many},
	{"xid-outbox", []string{
		"CREATE TABLE outbox (tx xid8 DEFAULT pg_current_xact_id(), old bigint DEFAULT txid_current(), many xid[])",
		"SELECT FROM outbox WHERE tx < pg_snapshot_xmin(pg_current_snapshot())",
	}, []string{
		"transaction-id: column public.outbox.many", "transaction-id: column public.outbox.old", "transaction-id: column public.outbox.tx",
		"transaction-id: statement SELECT FROM outbox",
	}, one},
	{"xmin-token", []string{`UPDATE t SET n = 1 WHERE id = 1 AND t."xmin" = '5'`}, []string{"row-version: statement UPDATE t"}, one},

	{"procedure that commits", []string{
		"CREATE PROCEDURE p() LANGUAGE plpgsql AS $$ BEGIN FOR i IN 1..2 LOOP COMMIT AND CHAIN; END LOOP; END $$", "DO 'BEGIN ROLLBACK; END'",
	}, []string{"commit-in-procedure: procedure public.p()", "commit-in-procedure: statement DO"}, many},
	{"BEGIN ATOMIC", []string{"CREATE FUNCTION f() RETURNS xid BEGIN ATOMIC SELECT 1; SELECT xmax FROM t; END"},
		[]string{"row-version: function public.f()"}, one},
	{"dynamic SQL", []string{function(`q := 'SELECT ctid FROM ' || 't' || E' WHERE n = \'1'; EXECUTE q || format($$' LIMIT %1$s FOR UPDATE -- 5s$$, 1)`)},
		[]string{"row-address: function public.f()", "row-lock-in-function: function public.f()"}, many},
	{"policy, rule and trigger", []string{
		"CREATE POLICY p ON t USING (pg_try_advisory_xact_lock(id))", "CREATE RULE r AS ON INSERT TO t DO ALSO SELECT pg_advisory_xact_lock(1)",
		"CREATE TRIGGER g BEFORE UPDATE ON t FOR EACH ROW WHEN (pg_try_advisory_lock(1)) EXECUTE FUNCTION suppress_redundant_updates_trigger()",
	}, []string{
		"advisory-lock-in-function: policy p on public.t", "advisory-lock-in-function: rule r on public.t", "advisory-lock-in-function: trigger g on public.t",
	}, many},
	{"types", []string{
		"CREATE EXTENSION citext", "CREATE EXTENSION ltree", "CREATE DOMAIN d AS int", "CREATE TYPE c AS (a int)",
		"CREATE TYPE r AS RANGE (subtype = int)", "CREATE TABLE u (a citext[], b t)",
	}, []string{
		"type-oid: composite type public.c", "type-oid: composite type public.t", "type-oid: domain public.d",
		"type-oid: extension type public.citext", "type-oid: range type public.r",
	}, many},
	{"default isolation", []string{
		"ALTER ROLE app SET default_transaction_isolation = 'SERIALIZABLE'", "ALTER DATABASE postgres SET default_transaction_isolation TO serializable",
		"SELECT ext.pg_stat_statements_reset()",
	}, []string{"serializable: default_transaction_isolation of database postgres", "serializable: default_transaction_isolation of role app"}, one},

	{"refused in an extension", []string{
		"CREATE EXTENSION ltree", "CREATE PROCEDURE p() LANGUAGE plpgsql AS 'BEGIN DROP EVENT TRIGGER e; END'", "CREATE UNLOGGED TABLE u ()",
		"ALTER EXTENSION ltree ADD PROCEDURE p", "ALTER EXTENSION ltree ADD TABLE u", "CREATE PROCEDURE mine() LANGUAGE plpgsql AS 'BEGIN CALL p(); END'",
	}, []string{"nested-ddl: procedure public.p() of extension ltree", "unlogged-table: table public.u"}, refused},
	{"roles", []string{function("CREATE ROLE r"), "DO 'BEGIN CREATE ROLE r; DROP ROLE r; END'"}, nil, many},
	{"nested DDL", []string{
		"CREATE FUNCTION e() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN CREATE TABLE x (); END'", "CREATE EVENT TRIGGER e ON table_rewrite EXECUTE FUNCTION e()",
		function("CREATE TABLE x ()") + " SET session_replication_role = replica",
		"CREATE FUNCTION g() RETURNS void LANGUAGE sql AS 'CREATE TABLE x ()'", "CREATE FUNCTION g(int) RETURNS int RETURN 1",
	}, []string{"nested-ddl: event trigger e", "nested-ddl: function public.f()", "nested-ddl: function public.g()"}, refused},
	{"catalogs", []string{"DELETE FROM pg_enum WHERE false", "UPDATE pg_class SET reltuples = 1 WHERE false", "ALTER SYSTEM RESET work_mem"},
		[]string{"catalog-write: statement DELETE", "local-statement: statement ALTER SYSTEM"}, refused},
	{"serializable and temporary", []string{"BEGIN ISOLATION LEVEL SERIALIZABLE", "CREATE TEMP TABLE s () ON COMMIT DROP", "COMMIT"},
		[]string{"serializable-unpreparable: statement CREATE TEMP", "serializable: statement BEGIN"}, refused},
	{"tables", []string{
		"CREATE DOMAIN box3d AS text; CREATE TABLE u (x box3d, y xml, a int, b int GENERATED ALWAYS AS (a) STORED REFERENCES t)", "CREATE RULE r AS ON DELETE TO u DO NOTHING",
		"ALTER TABLE u REPLICA IDENTITY NOTHING, ENABLE REPLICA RULE r",
		"CREATE EXTENSION postgres_fdw; CREATE SERVER s FOREIGN DATA WRAPPER postgres_fdw; CREATE FOREIGN TABLE far () SERVER s",
	}, []string{
		"replica-identity: table public.u", "replica-trigger: rule r", "remote-write: foreign table public.far",
		"lossy-output: column public.u.x", "type-oid: domain public.box3d",
	}, refused},
	{"ids", []string{
		"CREATE SEQUENCE a; CREATE SEQUENCE b AS int INCREMENT -1; CREATE SEQUENCE c; CREATE SEQUENCE d; CREATE SEQUENCE round MAXVALUE 99 CYCLE; CREATE DOMAIN code numeric(6, 2)",
		"CREATE TABLE u (a int DEFAULT nextval('a'), c bigint DEFAULT nextval('c') UNIQUE, d code DEFAULT nextval('d'), e int GENERATED ALWAYS AS IDENTITY, wide bigserial)",
		"CREATE TABLE v (c smallint REFERENCES u (c)); ALTER TABLE u ALTER e RESTART 2147483000",
		"SELECT setval('a', 200000000), setval('b', -2147483000), setval('u_wide_seq', 1e18::int8), setval('t_id_seq', 1000000)", "SELECT ext.pg_stat_statements_reset()",
	}, []string{
		"ids-run-out: sequence public.a with at most 121717727 ids left for column public.u.a (integer)",
		"ids-run-out: sequence public.b with at most 40 ids left for its own bound",
		"ids-run-out: sequence public.c with at most 2047 ids left for column public.v.c (smallint)",
		"ids-run-out: sequence public.d with at most 624 ids left for column public.u.d (public.code)",
		"ids-run-out: sequence public.u_e_seq with at most 40 ids left for column public.u.e (integer)", "type-oid: domain",
	}, many},
	{"a migration", []string{
		"ALTER TABLE t ADD note text", "UPDATE t SET note = '' WHERE note IS NULL", "CREATE INDEX ON t (n)", "TRUNCATE t RESTART IDENTITY",
		"DO 'BEGIN PERFORM pg_advisory_xact_lock(1); ALTER TABLE t DROP note; END'",
	}, nil, many},

	{"process ids", []string{
		"CREATE TABLE u (a int DEFAULT pg_backend_pid())", function("q := pg_backend_pid(); INSERT INTO t (n) VALUES (q::int)"),
		"CREATE FUNCTION g() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.n := pg_backend_pid(); RETURN NEW; END'",
		"DELETE FROM t WHERE NOT EXISTS (SELECT FROM pg_stat_activity WHERE pid = n)",
	}, []string{
		"process-id: column public.u.a", "process-id: function public.f()", "process-id: function public.g()", "process-id: statement DELETE",
		"other-sessions: column", "other-sessions: function", "other-sessions: function", "other-sessions: statement",
	}, one},
	{"process id by way of the client", []string{"CREATE TABLE u (backend_pid int)", "SELECT pg_backend_pid()"},
		[]string{"process-id: column public.u.backend_pid", "process-id: statement SELECT", "other-sessions: statement"}, one},
	{"process ids that are not stored", []string{
		"CREATE TABLE u (pid int)", "INSERT INTO t (n) SELECT client_port FROM pg_stat_activity WHERE pid = pg_catalog.pg_backend_pid()",
		"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = 'gone' AND pid <> pg_backend_pid()",
	}, []string{"other-sessions: statement SELECT pg_terminate"}, many},
	{"OIDs", []string{
		"CREATE TABLE u (a regclass, b oid, relid oid, c regconfig, image oid)", "INSERT INTO u (b, image) VALUES (1259, lo_create(0))",
		"INSERT INTO t (n) VALUES ('t'::regclass::int)", "CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO t (n) VALUES (TG_RELID); END'",
		"CREATE FUNCTION g() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO t (n) SELECT length(TG_RELID::regclass::text) FROM pg_class WHERE oid = TG_RELID; END'",
	}, []string{
		"stored-oid: column public.u.a", "stored-oid: column public.u.b", "stored-oid: column public.u.relid", "stored-oid: function public.f()",
		"stored-oid: statement INSERT INTO t",
	}, one},
	{"function that only claims", []string{function("PERFORM FROM t FOR UPDATE SKIP LOCKED"), "SELECT f()", "SELECT f()"},
		[]string{"row-lock-in-function: function public.f()"}, many},
	{"function that claims and updates", []string{function("UPDATE t SET taken = true WHERE id IN (SELECT id FROM t FOR UPDATE SKIP LOCKED)"), "SELECT f()", "SELECT f()"},
		[]string{"row-lock-in-function: function public.f()"}, many},
	{"function that locks a table", []string{function("LOCK t; EXECUTE 'SELECT 1'; PERFORM pg_advisory_xact_lock(1)"), "SELECT f()", "SELECT f()"},
		[]string{"advisory-lock-runs-once: function", "table-lock-in-function: function", "advisory-lock-in-function: function", "table-lock: function"}, one},
	{"calls that differ in constants", []string{"DO 'BEGIN PERFORM 1; TRUNCATE t; END'", "DO 'BEGIN PERFORM 2; TRUNCATE t; END'"},
		[]string{"table-lock-in-function: statement DO", "table-lock: statement DO"}, one},
	{"the same in an installer", []string{function("TRUNCATE t"), "SELECT f()"}, []string{"table-lock: function"}, many},
	{"temporary tables", slices.Repeat([]string{
		"CREATE TEMP TABLE batch (id serial, t int)", "CREATE INDEX ON batch (t)", "ALTER TABLE pg_temp.batch ADD x int", "TRUNCATE batch RESTART IDENTITY",
		"INSERT INTO batch (x) VALUES (pg_backend_pid() + txid_current() % 2)", "SELECT ctid, xmin FROM batch", "DO 'BEGIN LOCK batch; END'", "DROP TABLE IF EXISTS batch",
	}, 2), nil, many},
	{"rarely serializable", []string{"BEGIN ISOLATION LEVEL SERIALIZABLE", "END", "BEGIN", "NOTIFY jobs", "END", "BEGIN", "END"},
		[]string{"serializable: statement BEGIN", "serializable-notify: statement NOTIFY"}, one},
	{"extension's trigger", []string{
		"CREATE EXTENSION ltree", "CREATE FUNCTION g() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.n := txid_current(); END'",
		"ALTER EXTENSION ltree ADD FUNCTION g", "CREATE TRIGGER g BEFORE INSERT ON t EXECUTE FUNCTION g()",
	}, []string{"transaction-id: function public.g() of extension"}, one},

	{"nothing", nil, nil, many},
	{"harmless statements", []string{
		"SELECT 'txid_current()' AS xmin /* pg_locks */ -- xmax", "SELECT pg_advisory_xact_lock(1)", "NOTIFY jobs", "UPDATE t SET n = n + 1 WHERE id = 1",
		"UPDATE t SET taken = true WHERE id IN (SELECT id FROM t WHERE NOT taken FOR UPDATE SKIP LOCKED)", "SELECT xmin FROM pg_replication_slots",
		"SELECT FROM pg_stat_activity WHERE pid = pg_backend_pid()", "BEGIN ISOLATION LEVEL REPEATABLE READ", "LOCK t IN ACCESS SHARE MODE",
		"CREATE TEMP TABLE scratch (x xid8) ON COMMIT DROP", "COMMIT",
	}, nil, many},
	{"harmless function", []string{function(`-- COMMIT; FOR UPDATE
		RAISE NOTICE 'pg_advisory_lock(1)'; INSERT INTO log VALUES ('xmin'); CREATE TEMP TABLE s () ON COMMIT DROP; EXECUTE 'SELECT ''ctid'''`),
		"CREATE FUNCTION box() RETURNS int LANGUAGE plpgsql AS 'DECLARE xmin int; BEGIN RETURN (SELECT max(n) - xmin FROM t); END'",
		"CREATE FUNCTION g() RETURNS text LANGUAGE sql AS $$ SELECT 'txid_current()' $$",
	}, nil, many},
	{"xmax of an upsert", []string{"INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE SET n = 1 WHERE t.n <> 1 RETURNING xmax = 0"}, nil, many},
	{"members of an extension", []string{"CREATE EXTENSION ltree", function("PERFORM txid_current(); DROP EVENT TRIGGER e"), "ALTER EXTENSION ltree ADD FUNCTION f"}, nil, many},
}
