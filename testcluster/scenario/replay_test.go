package scenario

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// replayCase is DDL that one session of node 1 runs in a schema of its own, which # stands for.
type replayCase struct {
	name   string
	script []string
	ask    string // one value, which all nodes must give alike
	want   string // that value; "": any
}

const (
	bulkInsert = "INSERT INTO bulk SELECT g, repeat('x', 100) FROM generate_series(1, 5000) g"
	// allDefinitions are the expressions in the case's schema.
	allDefinitions = `SELECT string_agg(d, '; ' ORDER BY d) FROM (
		SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef JOIN pg_class c ON c.oid = adrelid WHERE relnamespace = '#'::regnamespace
		UNION ALL SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE connamespace = '#'::regnamespace AND contype <> 'n'
		UNION ALL SELECT indexdef FROM pg_indexes WHERE schemaname = '#' UNION ALL SELECT definition FROM pg_views WHERE schemaname = '#'
		UNION ALL SELECT typdefault FROM pg_type WHERE typnamespace = '#'::regnamespace
		UNION ALL SELECT concat(pg_get_function_arguments(oid), prosrc, proconfig) FROM pg_proc WHERE pronamespace = '#'::regnamespace) x (d)`
)

var replayCases = []replayCase{
	{"a rollback to a savepoint in a streamed transaction", []string{
		"CREATE TABLE keep (id int); CREATE TABLE bulk (id int, v text)",
		"BEGIN", "SAVEPOINT s", "DROP TABLE keep", "CREATE ROLE #_undone", bulkInsert, "COMMENT ON TABLE bulk IS 'undone'", "#flush", "ROLLBACK TO s",
		"INSERT INTO keep VALUES (1)", "COMMIT",
	}, "SELECT concat(count(*), to_regrole('#_undone'), obj_description('bulk'::regclass)) FROM keep", "1"},
	{"an exception block in a streamed transaction", []string{
		"CREATE TABLE keep (id int); CREATE TABLE bulk (id int, v text)",
		"DO $$ BEGIN BEGIN DROP TABLE keep; " + bulkInsert + "; PERFORM 1/0; EXCEPTION WHEN division_by_zero THEN END; INSERT INTO keep VALUES (1); END $$",
	}, "SELECT count(*) FROM keep", "1"},
	{"several statements in one EXECUTE", []string{
		`DO $d$ BEGIN FOR i IN 1..3 LOOP BEGIN EXECUTE $x$ CREATE TABLE IF NOT EXISTS t (id serial, v text); INSERT INTO t (v) VALUES ('a;b'); -- c;
			CREATE TEMP TABLE IF NOT EXISTS scratch (a int); CREATE INDEX ON t (v); SELECT 1 / (count(*) - 2) FROM pg_indexes WHERE tablename = 't' AND schemaname = '#';
			CREATE OR REPLACE FUNCTION f() RETURNS int LANGUAGE sql BEGIN ATOMIC SELECT CASE WHEN true THEN 1 END; END; GRANT SELECT ON t TO PUBLIC; $x$;
			EXCEPTION WHEN division_by_zero THEN CREATE INDEX ON t (id); END; END LOOP; END $d$`,
	}, "SELECT concat(count(*), f(), (SELECT count(*) FROM pg_indexes WHERE schemaname = '#')) FROM t", "213"},
	{"an SQL function of several statements", []string{
		"CREATE TABLE t (a int)",
		"CREATE FUNCTION migrate_#() RETURNS void LANGUAGE sql AS 'INSERT INTO t VALUES (1); ALTER TABLE t ADD b int DEFAULT 2; CREATE INDEX ON t (a)'",
		"SELECT migrate_#()",
	}, "SELECT concat(sum(a + b), (SELECT count(*) FROM pg_indexes WHERE schemaname = '#')) FROM t", "31"},
	{"settings of the session", []string{
		"CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)", "SET app.tenant = 7", "SET work_mem = '7MB'",
		"CREATE FUNCTION tenant() RETURNS int STABLE LANGUAGE sql SET work_mem FROM CURRENT AS $$ SELECT current_setting('app.tenant')::int $$",
		"ALTER TABLE t ADD a int NOT NULL DEFAULT current_setting('app.tenant')::int", "ALTER TABLE t ADD b int NOT NULL DEFAULT tenant()",
		"ALTER TABLE t ADD c text DEFAULT current_setting('app' || '.tenant', true)",
		"ALTER TABLE t ADD d text DEFAULT nullif(current_setting('mtm.gateway', true) IS NULL, false)",
	}, "SELECT concat(t, (SELECT proconfig FROM pg_proc WHERE oid = 'tenant'::regproc)) FROM t", "(1,7,7,7,){work_mem=7MB}"},
	{"temporary helpers", []string{
		"CREATE TABLE t (id int PRIMARY KEY, v text NOT NULL UNIQUE); INSERT INTO t VALUES (1, 'a'), (2, 'b')",
		"CREATE TEMP TABLE map AS VALUES ('a', 10), ('b', 20)",
		"CREATE FUNCTION pg_temp.conv(text) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT column2 FROM map WHERE column1 = $1'",
		"ALTER TABLE t ALTER v TYPE int USING pg_temp.conv(v) + 1, ADD w int CHECK (w > 0)",
		"ALTER TABLE t ADD x int NOT NULL DEFAULT pg_temp.conv('b'); ALTER TABLE t ALTER x DROP DEFAULT",
	}, "SELECT string_agg(t::text, '' ORDER BY id) FROM t", "(1,11,,20)(2,21,,20)"},
	{"a function whose body names a temporary table", []string{
		"CREATE TEMP TABLE x (k int); CREATE FUNCTION f() RETURNS int LANGUAGE sql AS 'SELECT k FROM x'",
	}, "SELECT to_regproc('f')", "f"},
	{"tables made from temporary ones", []string{
		`CREATE TEMP TABLE staging (id int PRIMARY KEY, "V" varchar(5) COLLATE "C" DEFAULT 'x' CHECK ("V" <> ''), g int GENERATED ALWAYS AS (id * 2) STORED)`,
		`CREATE INDEX ON staging ("V"); COMMENT ON COLUMN staging.id IS 'it''s'; INSERT INTO staging VALUES (1)`,
		"CREATE TABLE a WITH (fillfactor = 70) AS SELECT * FROM staging", "SELECT id INTO b FROM staging",
		"DO $$ DECLARE n int := 5; BEGIN CREATE TABLE c AS SELECT id + n AS id FROM staging; END $$",
		"CREATE TABLE d (LIKE staging INCLUDING ALL); INSERT INTO d VALUES (3)",
	}, "SELECT concat(a, b, c, d, col_description('d'::regclass, 1), (SELECT count(*) FROM pg_indexes WHERE schemaname = '#')) FROM a, b, c, d", "(1,x,2)(1)(6)(3,x,6)it's2"},
	{"constants that are fixed at definition time", []string{
		"CREATE TABLE t (a timestamptz DEFAULT 'now', b date DEFAULT 'tomorrow' CHECK (b > 'yesterday'), c timestamp DEFAULT 'today 10:00')",
		"CREATE TABLE words (w text DEFAULT 'now', at timestamptz DEFAULT timestamptz 'now')", "CREATE VIEW v AS SELECT 'now'::timestamp AS made, now()",
		"CREATE INDEX ON t (b) WHERE a > 'now'", "CREATE DOMAIN d AS timestamptz DEFAULT 'now'",
		"CREATE FUNCTION f(at timestamptz DEFAULT 'now') RETURNS timestamptz LANGUAGE sql AS 'SELECT now()'",
	}, allDefinitions, ""},
	{"a DO about roles, with array_nulls off", []string{"CREATE ROLE #_idle", "SET array_nulls = off", "DO 'BEGIN CREATE ROLE #_r; END'"},
		"SELECT to_regrole('#_r') IS NOT NULL", "t"},
	{"a trigger that fires always, behind ALTER DOMAIN", []string{
		"CREATE DOMAIN d AS int CONSTRAINT c CHECK (VALUE > 0); CREATE TABLE t (k int); CREATE TABLE log (k int)",
		"CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO #.log VALUES (1); RETURN NULL; END'",
		"CREATE TRIGGER note AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION note(); ALTER TABLE t ENABLE ALWAYS TRIGGER note",
		"ALTER DOMAIN d DROP CONSTRAINT c; INSERT INTO t VALUES (1)",
	}, "SELECT count(*) FROM log", "1"},
	{"DDL that locks a table for writing and writes nothing", []string{
		"CREATE TABLE t (k int); CREATE TABLE u AS SELECT 1 AS k", "INSERT INTO t VALUES (1)", "CREATE RULE r AS ON INSERT TO u DO ALSO DELETE FROM t",
		"CREATE FUNCTION f() RETURNS int LANGUAGE sql BEGIN ATOMIC DELETE FROM t WHERE false; SELECT 1; END", "ALTER TABLE u ADD v int DEFAULT f(), ADD s serial",
	}, "SELECT count(*) FROM t", "1"},
	{"GRANT in DO, on a temporary and on a permanent table", []string{"CREATE TABLE t (k int)", "CREATE TEMP TABLE x (k int)",
		"DO 'BEGIN GRANT SELECT ON x TO PUBLIC; GRANT SELECT ON t TO PUBLIC; REVOKE SELECT ON x FROM PUBLIC; END'",
	}, "SELECT has_table_privilege('public', 't', 'SELECT')", "t"},
	{"GRANT on temporary columns, functions and types", []string{
		"CREATE TABLE t (k int); CREATE FUNCTION f() RETURNS int RETURN 1", "CREATE TEMP TABLE x (k int)",
		"CREATE FUNCTION pg_temp.g() RETURNS int RETURN 1", "CREATE DOMAIN pg_temp.d AS int",
		"DO 'BEGIN GRANT UPDATE (k) ON x TO PUBLIC; REVOKE UPDATE (k) ON x FROM PUBLIC; GRANT UPDATE (k) ON t TO PUBLIC; END'",
		"REVOKE ALL ON FUNCTION pg_temp.g FROM PUBLIC", "REVOKE ALL ON DOMAIN pg_temp.d FROM PUBLIC", "GRANT USAGE ON SCHEMA # TO PUBLIC",
		"DO 'BEGIN GRANT ALL ON FUNCTION pg_temp.g TO PUBLIC; GRANT ALL ON TYPE pg_temp.d TO PUBLIC; REVOKE ALL ON FUNCTION f FROM PUBLIC; END'",
	}, "SELECT concat(has_column_privilege('public', 't', 'k', 'UPDATE'), has_function_privilege('public', 'f()', 'EXECUTE'), has_schema_privilege('public', '#', 'USAGE'))", "tft"},
	{"the end of a password", []string{"CREATE ROLE #_r VALID UNTIL 'now'"}, "SELECT rolvaliduntil FROM pg_roles WHERE rolname = '#_r'", ""},
	{"functions that DDL calls write", []string{
		"CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2); CREATE TABLE log (id serial PRIMARY KEY, r float8); CREATE TABLE n AS SELECT 0 AS n",
		"CREATE FUNCTION note() RETURNS int LANGUAGE sql AS 'UPDATE #.n SET n = n + 1; INSERT INTO #.log (r) VALUES (random()) RETURNING id'",
		"SELECT note()", "ALTER TABLE t ADD a int DEFAULT note()", "ALTER TABLE t ADD CHECK (note() > 0) NO INHERIT",
		"ALTER TABLE t DROP CONSTRAINT t_check", "CREATE TABLE c AS SELECT note()", "DO 'BEGIN CREATE TEMP TABLE x AS SELECT note(); END'",
	}, "SELECT concat(count(*), (TABLE n)) FROM log", "77"},
	{"a function that only calls itself immutable", []string{
		"CREATE TABLE t (id int PRIMARY KEY, v float8); INSERT INTO t VALUES (1, 0)",
		"CREATE FUNCTION dice(float8) RETURNS float8 IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN random(); END'",
		"ALTER TABLE t ALTER v TYPE numeric USING dice(v)", "ALTER TABLE t ADD w float8 DEFAULT dice(1)",
	}, "SELECT t FROM t", ""},
	{"a new type for a family of which one table is sent", []string{
		"CREATE TABLE t (v int); CREATE TABLE child (r float8 DEFAULT random()) INHERITS (t); INSERT INTO t VALUES (1); INSERT INTO child VALUES (2)",
		"ALTER TABLE t ADD g int GENERATED ALWAYS AS (0) STORED, ALTER v TYPE bigint USING v + 10",
	}, "SELECT sum(v) FROM t", "23"},
	{"sent rows with generated values of another role's function", []string{
		"CREATE ROLE #_r; GRANT USAGE ON SCHEMA # TO #_r; CREATE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1 + 1; END'",
		"ALTER FUNCTION f OWNER TO #_r; CREATE TABLE t (id int PRIMARY KEY, g int GENERATED ALWAYS AS (f(id)) STORED)", "INSERT INTO t VALUES (1)",
		"ALTER TABLE t ADD h int GENERATED ALWAYS AS (f(id)) STORED",
	}, "SELECT t FROM t", "(1,2,2)"},
	{"a serial column for rows that are there", []string{"CREATE TABLE t AS SELECT generate_series(1, 40) AS k", "ALTER TABLE t ADD v serial"},
		"SELECT last_value >= (SELECT max(v) FROM t) FROM t_v_seq", "t"},
	{"materialized views, also inside another statement", []string{
		"CREATE MATERIALIZED VIEW m AS SELECT random() AS r", "CREATE TABLE t AS SELECT 1 AS k",
		"CREATE FUNCTION again() RETURNS int LANGUAGE plpgsql AS 'BEGIN REFRESH MATERIALIZED VIEW #.m; RETURN 1; END'", "ALTER TABLE t ADD CHECK (k > 0), ADD v int CHECK (again() > 0)",
	}, "SELECT sum(r) FROM m", ""},
	{"checks that hold at the origin only", []string{
		"CREATE DOMAIN d AS int; CREATE TABLE t (a d); INSERT INTO t VALUES (1)",
		"ALTER TABLE t ADD CONSTRAINT here CHECK (current_setting('mtm.gateway', true) IS NOT NULL)",
		"ALTER TABLE t ADD CONSTRAINT later CHECK (current_setting('mtm.gateway', true) IS NOT NULL) NOT VALID", "ALTER TABLE t VALIDATE CONSTRAINT later",
		"ALTER DOMAIN d ADD CHECK (current_setting('mtm.gateway', true) IS NOT NULL)",
	}, "SELECT count(*) FROM pg_constraint WHERE connamespace = '#'::regnamespace AND convalidated", "3"},
	{"an event trigger that fires always", []string{
		"CREATE TABLE log (id serial PRIMARY KEY)",
		"CREATE FUNCTION note() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO #.log DEFAULT VALUES; END'",
		"CREATE EVENT TRIGGER # ON ddl_command_end EXECUTE FUNCTION note()", "ALTER EVENT TRIGGER # ENABLE ALWAYS",
		"CREATE TABLE t (a int, b int, c int); INSERT INTO t VALUES (1, 1)", "ALTER TABLE t DROP b, ADD r float8 DEFAULT random()", "ALTER EVENT TRIGGER # DISABLE",
		"CREATE EVENT TRIGGER #_drop ON sql_drop EXECUTE FUNCTION note()", "ALTER EVENT TRIGGER #_drop ENABLE ALWAYS",
		"ALTER TABLE t DROP c, ADD s float8 DEFAULT random()", "DROP EVENT TRIGGER #_drop",
	}, "SELECT count(*) FROM log", "3"},
	{"a partition that brings its foreign key", []string{
		"CREATE TABLE up (k int PRIMARY KEY); CREATE TABLE t (k int REFERENCES up) PARTITION BY LIST (k); CREATE TABLE part (k int REFERENCES up)",
		"ALTER TABLE t ATTACH PARTITION part DEFAULT",
	}, "SELECT relispartition FROM pg_class WHERE oid = 'part'::regclass", "t"},
	{"a base type", []string{`CREATE TYPE "N"`,
		`CREATE FUNCTION n_in(cstring) RETURNS "N" STRICT IMMUTABLE LANGUAGE internal AS 'int4in'`,
		`CREATE FUNCTION "n.out"("N") RETURNS cstring STRICT IMMUTABLE LANGUAGE internal AS 'int4out'`,
		`CREATE TYPE "N" (INPUT = n_in, OUTPUT = "n.out", LIKE = int4)`,
	}, `SELECT '7'::"N"`, "7"},
	{"a user's PREPARE in a session with temporary tables", []string{"CREATE TABLE d (k int)", "CREATE TEMP TABLE x (k int)",
		"BEGIN", "DROP TABLE d", "PREPARE TRANSACTION '#'", "COMMIT PREPARED '#'",
	}, "SELECT to_regclass('d') IS NULL", "t"},
	{"extensions", []string{"CREATE EXTENSION citext", "CREATE EXTENSION earthdistance CASCADE", "DROP EXTENSION cube CASCADE",
		"DO 'BEGIN CREATE EXTENSION hstore VERSION ''1.4''; ALTER EXTENSION hstore UPDATE; END'", "GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA # TO PUBLIC",
	}, "SELECT count(*) FROM pg_extension WHERE extnamespace = '#'::regnamespace", "2"},
	{"IMPORT FOREIGN SCHEMA", []string{
		"CREATE EXTENSION postgres_fdw; CREATE SCHEMA #_far; CREATE TABLE src (id int NOT NULL, v text)",
		"CREATE SERVER # FOREIGN DATA WRAPPER postgres_fdw OPTIONS (#server); CREATE USER MAPPING FOR current_user SERVER #",
		"IMPORT FOREIGN SCHEMA # FROM SERVER # INTO #_far",
	}, "SELECT ftoptions[2] FROM pg_foreign_table WHERE ftrelid = '#_far.src'::regclass", "table_name=src"},
	{"the database's owner", []string{"CREATE ROLE #_r", "ALTER DATABASE #database OWNER TO #_r", "CREATE DATABASE #", "ALTER DATABASE # OWNER TO #_r", "DROP DATABASE #"},
		"SELECT datdba = '#_r'::regrole FROM pg_database WHERE datname = current_database()", "t"},
}

// TestReplayedDDL runs each case with all nodes there, and all of them once more while one is away.
func TestReplayedDDL(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	for i, rc := range replayCases {
		t.Run(rc.name, func(t *testing.T) {
			schema := fmt.Sprintf("replay%d", i)
			rc.run(t, c.For(t), schema)
			rc.check(t, c.For(t), schema)
		})
	}
	t.Run("in any spelling", func(t *testing.T) { spellingDecidesNothing(t, c.For(t)) })
	t.Run("another effect is refused", func(t *testing.T) { otherEffectsAreRefused(t, c.For(t)) })
	t.Run("one creator wins", func(t *testing.T) { oneCreatorWins(t, c.For(t)) })
	t.Run("in recovery", func(t *testing.T) {
		c := c.For(t)
		execSQL(t, c.Node(1).Connect(), "DROP EXTENSION IF EXISTS citext, hstore, postgres_fdw CASCADE")
		c.Node(3).StopMtmd()
		c.Node(1).WaitFor("a generation without node 3", func(s testcluster.Status) bool { return s.Status == "online" && len(s.GenMembers) == 2 })
		for i, rc := range replayCases {
			rc.run(t, c, fmt.Sprintf("recovered%d", i))
		}
		c.Node(3).StartMtmd()
		c.WaitOnline()
		for i, rc := range replayCases {
			rc.check(t, c, fmt.Sprintf("recovered%d", i))
		}
		require.NotContains(t, tail(c.Node(3).Info().MtmdLog, 100000), "had another effect")
	})
	c.RequireEqual()
}

func (rc replayCase) run(t *testing.T, c *testcluster.Cluster, schema string) {
	pg, err := url.Parse(c.Node(1).PgURL())
	require.NoError(t, err)
	database := strings.TrimPrefix(pg.Path, "/")
	spell := strings.NewReplacer("#server", fmt.Sprintf("host '%s', port '%s', dbname '%s'", pg.Hostname(), pg.Port(), database), "#database", database, "#", schema)
	db := c.Node(1).Connect()
	for _, sql := range append([]string{"CREATE SCHEMA #", "SET search_path = #"}, rc.script...) {
		if sql == "#flush" { // a commit beside it: what the transaction has done so far is streamed before it goes on
			execSQL(t, c.Node(1).Connect(), "CREATE TABLE "+schema+".beside ()")
			continue
		}
		err := db.PgConn().Exec(t.Context(), spell.Replace(sql)).Close()
		require.NoError(t, err, "%s: %s\n%s", rc.name, sql, detailOf(err))
	}
	require.NoError(t, db.Close(t.Context()))
}

func (rc replayCase) check(t *testing.T, c *testcluster.Cluster, schema string) {
	want := rc.want
	if strings.Contains(rc.ask, "datdba") && strings.HasPrefix(schema, "replay") {
		defer execSQL(t, c.Node(1).Connect(), "REASSIGN OWNED BY "+schema+"_r TO postgres")
	}
	for _, n := range c.Nodes() {
		db := n.Connect()
		results, err := db.PgConn().Exec(t.Context(), strings.ReplaceAll("SET search_path = #; "+rc.ask, "#", schema)).ReadAll()
		require.NoError(t, err, rc.name)
		got := string(results[1].Rows[0][0])
		if want == "" {
			want = got
		}
		require.NotEmpty(t, got, rc.name)
		require.Equal(t, want, got, "%s, on node %d", rc.name, n.ID)
		require.NoError(t, db.Close(t.Context()))
	}
}

// otherEffectsAreRefused: where a statement cannot do the same on all nodes, it does nothing on any, and its error says why.
func otherEffectsAreRefused(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	execAll(t, db, "CREATE TABLE model (a int); CREATE TABLE base (a int); INSERT INTO base VALUES (1); CREATE TABLE witness (a int)",
		"CREATE FUNCTION elsewhere() RETURNS int LANGUAGE plpgsql AS $$ BEGIN "+
			"IF current_setting('mtm.gateway', true) IS NULL THEN INSERT INTO public.witness VALUES (1); END IF; RETURN 1; END $$",
		"CREATE FUNCTION drops() RETURNS int LANGUAGE plpgsql AS 'BEGIN DROP TABLE public.model; RETURN 1; END'",
		"CREATE FUNCTION everywhere() RETURNS int LANGUAGE sql AS 'INSERT INTO public.witness VALUES (1) RETURNING a'",
		"CREATE FUNCTION stable_elsewhere() RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN RETURN public.elsewhere(); END'")
	c.ExcuseIncidents("committed directly")
	direct := func(db *pgx.Conn, sql string) { execAll(t, db, "SET default_transaction_read_only = off", sql) }
	direct(c.Node(2).ConnectPg(), "ALTER TABLE model ALTER a TYPE bigint; CREATE VIEW on_base AS TABLE base; CREATE TABLE present (a int)")
	for sql, cause := range map[string]string{
		"CREATE TABLE copy (LIKE model)":                        `column a of public.copy is "integer" at the origin and "bigint" here`,
		"DROP TABLE base CASCADE":                               "it dropped view public.on_base here only",
		"CREATE TABLE IF NOT EXISTS present (a int)":            "it created table public.present at the origin only",
		"CREATE TABLE copy AS SELECT drops()":                   "it dropped table public.model at the origin only",
		"ALTER TABLE base ADD b int DEFAULT stable_elsewhere()": `it wrote to table "public"."witness" here only`,

		"CREATE FUNCTION pg_temp.ok(int) RETURNS boolean LANGUAGE sql RETURN $1 > 0; ALTER TABLE base ADD CHECK (pg_temp.ok(a))": "cannot depend on temporary function",

		"BEGIN ISOLATION LEVEL REPEATABLE READ; ALTER TABLE base ADD b int DEFAULT everywhere(); COMMIT": "needs isolation level READ COMMITTED",
	} {
		err := db.PgConn().Exec(t.Context(), sql).Close()
		require.Equal(t, "0A000", sqlState(err), "%s: %v", sql, err)
		require.Contains(t, err.Error()+detailOf(err), cause)
		execSQL(t, db, "ROLLBACK")
	}
	direct(c.Node(2).ConnectPg(), "ALTER TABLE model ALTER a TYPE int; DROP VIEW on_base; DROP TABLE present")
	operate(t, c, "verify", "--quiet", "--clear-incidents") // which ends the quarantine of node 2
	for _, n := range c.Nodes() {
		require.Equal(t, "(1)0", one[string](t, n.Connect(), "SELECT concat(base, to_regclass('copy'), to_regclass('present'), (SELECT count(*) FROM witness)) FROM base"))
	}
}
