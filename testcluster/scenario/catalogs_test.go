package scenario

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/testcluster"
)

const catalogObjects = `CREATE ROLE somebody LOGIN; CREATE ROLE idle; CREATE ROLE earlier; CREATE ROLE coder;
	CREATE SCHEMA AUTHORIZATION earlier; GRANT CREATE ON SCHEMA public TO somebody;
	CREATE TYPE state AS ENUM ('old'); CREATE TABLE t (id int PRIMARY KEY, up int REFERENCES t, note text); GRANT ALL ON t TO somebody;
	CREATE TABLE theirs (id int PRIMARY KEY); ALTER TABLE theirs OWNER TO somebody;
	CREATE FUNCTION coded() RETURNS int RETURN 1; ALTER FUNCTION coded OWNER TO coder;
	CREATE TABLE scratch (id serial PRIMARY KEY, note text); SELECT mtm.make_table_local('scratch'); ALTER TABLE scratch SET UNLOGGED;
	CREATE TABLE written (id serial PRIMARY KEY); GRANT ALL ON written, written_id_seq TO somebody;
	CREATE FUNCTION run(text) RETURNS int LANGUAGE plpgsql AS 'BEGIN EXECUTE $1; RETURN 1; END';
	CREATE FUNCTION noop() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'; CREATE EVENT TRIGGER theirs ON table_rewrite EXECUTE FUNCTION noop();
	CREATE FUNCTION run_note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN EXECUTE NEW.note; RETURN NULL; END';
	CREATE TABLE later (id serial PRIMARY KEY, note text);
	CREATE CONSTRAINT TRIGGER run AFTER INSERT ON later DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION run_note();
	SET mtm.sequence_mode = block; CREATE TABLE counted (id serial)`

const (
	renameLabel = `UPDATE pg_enum SET enumlabel = 'new' WHERE enumtypid = 'state'::regtype`
	writeRow    = `INSERT INTO written DEFAULT VALUES`
)

func inFunction(sql string) string { return `SELECT run(` + mtm.QuoteLiteral(sql) + `)` }

// catalogClient runs transactions as one role on node 1.
type catalogClient struct {
	t    *testing.T
	c    *testcluster.Cluster
	role string // "": the superuser
}

// session returns the first error of a new session.
func (k catalogClient) session(atLogin map[string]string, texts ...string) error {
	config, err := pgx.ParseConfig(k.c.Node(1).URL())
	require.NoError(k.t, err)
	if config.RuntimeParams = atLogin; k.role != "" {
		config.User = k.role
	}
	conn, err := pgx.ConnectConfig(k.t.Context(), config)
	require.NoError(k.t, err)
	defer func() { _ = conn.Close(context.Background()) }()
	for _, text := range texts {
		if _, err := conn.Exec(k.t.Context(), text); err != nil {
			return err
		}
	}
	return nil
}

func (k catalogClient) commit(texts ...string) error {
	return k.session(nil, slices.Concat([]string{"BEGIN"}, texts, []string{"COMMIT"})...)
}

func (k catalogClient) refused(cause string, texts ...string) {
	k.t.Helper()
	var e *pgconn.PgError
	if assert.ErrorAs(k.t, k.commit(texts...), &e, texts) {
		assert.Equal(k.t, "0A000", e.Code, "%q: %v", texts, e)
		assert.Contains(k.t, e.Message, cause, texts)
	}
}

// onAll is the result of a query, which must be the same on all nodes.
func (k catalogClient) onAll(query string) string {
	k.t.Helper()
	first := k.c.Node(1).Psql(query)
	assert.Equal(k.t, first, k.c.Node(2).Psql(query), query)
	return strings.TrimSpace(first)
}

func TestCatalogAudit(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Nodes: 2})
	c.Node(1).Psql(catalogObjects)
	for _, part := range []struct {
		name string
		run  func(catalogClient)
	}{
		{"direct writes", directCatalogWrites},
		{"the upgrade of PostGIS", postgisUpgrade},
		{"commands without event triggers", eventlessCommands},
		{"CLUSTER in nested code", clusterMarksAllNodes},
		{"every way to commit", catalogWritesOnEveryPath},
		{"settings", settingsKeepNoDDL},
		{"names", namesKeepNoDDL},
		{"temporary objects", temporaryObjectsKeepNoDDL},
		{"ordinary work", ordinaryCatalogWork},
	} {
		t.Run(part.name, func(t *testing.T) { part.run(catalogClient{t: t, c: c.For(t)}) })
	}
	c.RequireEqual()
}

func temporaryObjectsKeepNoDDL(k catalogClient) {
	require.NoError(k.t, k.commit("CREATE DOMAIN counter AS int"))
	for _, sql := range []string{
		`ALTER DOMAIN counter SET DEFAULT nextval('s')`,
		`CREATE OR REPLACE FUNCTION coded() RETURNS int RETURN nextval('s')`,
	} {
		assert.ErrorContains(k.t, k.session(nil, "CREATE TEMP SEQUENCE s", sql), "cannot depend on temporary", sql)
	}
	const temporary = "CREATE TEMP SEQUENCE s; CREATE FUNCTION pg_temp.one() RETURNS int RETURN 1"
	owner := catalogClient{t: k.t, c: k.c, role: "somebody"}
	for _, sql := range []string{
		`ALTER TABLE theirs ADD n int DEFAULT pg_temp.one()`,
		`ALTER TABLE theirs ALTER id SET DEFAULT pg_temp.one()`,
		`ALTER TABLE theirs ALTER id SET DEFAULT nextval('s')`,
		`CREATE TABLE numbered (n int DEFAULT nextval('s'))`,
	} {
		assert.ErrorContains(k.t, owner.session(nil, temporary, sql), "cannot depend on temporary", sql)
		assert.ErrorContains(k.t, owner.session(nil, temporary, inFunction(sql)), "cannot depend on temporary", sql)
		assert.Error(k.t, owner.session(nil, temporary, "BEGIN", sql, "PREPARE TRANSACTION 'default'"), sql)
	}
	assert.NoError(k.t, owner.session(nil, temporary, "CREATE TEMP TABLE numbered (n int DEFAULT nextval('s'))"))
	assert.NoError(k.t, k.session(nil, "CREATE TEMP TABLE own (a int)", "CREATE DOMAIN of_own AS own", "CREATE FUNCTION takes(own) RETURNS int RETURN 1"))

	for _, sql := range []string{
		`CREATE OPERATOR pg_temp.=== (LEFTARG = int, RIGHTARG = int, FUNCTION = int4eq, NEGATOR = OPERATOR(public.!==))`,
		`CREATE FUNCTION pg_temp.shell_in(cstring) RETURNS public.shell LANGUAGE internal AS 'int4in'`,
	} {
		assert.ErrorContains(k.t, k.session(nil, sql), "cannot create or change permanent", sql)
		assert.ErrorContains(k.t, k.session(nil, inFunction(sql)), "cannot create or change permanent", sql)
		assert.NoError(k.t, k.session(nil, strings.Replace(sql, "public.", "pg_temp.", 1)), sql)
	}

	// The trigger defers another call of itself, whose DDL reaches all nodes.
	err := k.session(nil, `CREATE TEMP TABLE again (note text)`,
		`CREATE CONSTRAINT TRIGGER run AFTER INSERT ON again INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION run_note()`, "BEGIN",
		`INSERT INTO again VALUES ('SET CONSTRAINTS ALL DEFERRED; INSERT INTO again VALUES (''CREATE TABLE public.late ()'')')`, "COMMIT")
	assert.NoError(k.t, err)
	assert.Equal(k.t, "late", k.onAll("SELECT to_regclass('late')"))
	assert.NoError(k.t, k.session(nil, "DROP TABLE late"))
}

func directCatalogWrites(k catalogClient) {
	const ddl = `CREATE TABLE other (a int UNIQUE DEFERRABLE, b serial); COMMENT ON TABLE other IS 'x'; CREATE ROLE other; SELECT setval('counted_id_seq', 9)`
	for sql, catalog := range map[string]string{
		renameLabel: "pg_enum",
		`INSERT INTO pg_seclabel VALUES (1, 1, 0, 'x', 'x')`:                           "pg_seclabel",
		`UPDATE pg_class SET relrowsecurity = true WHERE oid = 't'::regclass`:          "pg_class",
		`UPDATE pg_trigger SET tgenabled = 'D' WHERE tgrelid = 't'::regclass`:          "pg_trigger",
		`UPDATE pg_sequence SET seqcache = 9`:                                          "pg_sequence",
		`UPDATE pg_attribute SET attnotnull = true WHERE attrelid = 't'::regclass`:     "pg_attribute",
		`DELETE FROM pg_description WHERE objoid = 'pg_catalog'::regnamespace`:         "pg_description",
		`UPDATE pg_authid SET rolcreatedb = true WHERE rolname = 'somebody'`:           "pg_authid",
		`UPDATE pg_database SET datconnlimit = 99`:                                     "pg_database",
		`UPDATE pg_index SET indisvalid = false WHERE indexrelid = 't_pkey'::regclass`: "pg_index",
	} {
		cause := "system catalog " + catalog
		k.refused(cause, sql)
		k.refused(cause, ddl, "TRUNCATE scratch", inFunction(sql), "TRUNCATE scratch", "CLUSTER theirs USING theirs_pkey")
		k.refused(cause, `DO $$ BEGIN ALTER ROLE idle LOGIN; `+sql+`; END $$`)
		assert.NoError(k.t, k.commit("SAVEPOINT s", sql, "ROLLBACK TO s", writeRow), sql)
	}
}

// postgisUpgrade does what postgis_extensions_upgrade() begins with.
func postgisUpgrade(k catalogClient) {
	var e *pgconn.PgError
	if assert.ErrorAs(k.t, k.commit(inFunction(`UPDATE pg_extension SET extversion = 'ANY'`)), &e) {
		assert.Contains(k.t, e.Hint, "ALTER EXTENSION postgis UPDATE")
	}
}

func eventlessCommands(k catalogClient) {
	db := k.onAll("SELECT current_database()")
	for sql, cause := range map[string]string{
		`ALTER DATABASE ` + db + ` OWNER TO somebody`:                "database's properties",
		`ALTER DATABASE ` + db + ` CONNECTION LIMIT 99`:              "database's properties",
		`ALTER DATABASE ` + db + ` SET work_mem = 999`:               "database's properties",
		`ALTER DATABASE ` + db + ` RESET ALL`:                        "database's properties",
		`GRANT CREATE ON TABLESPACE pg_default TO public`:            "tablespace",
		`REVOKE TEMP ON DATABASE ` + db + ` FROM public`:             "properties",
		`CREATE ROLE other`:                                          "roles",
		`ALTER ROLE somebody NOLOGIN`:                                "roles",
		`ALTER ROLE somebody SET work_mem = 999`:                     "roles",
		`GRANT pg_monitor TO somebody`:                               "roles",
		`DROP ROLE idle`:                                             "roles",
		`CREATE EVENT TRIGGER e ON sql_drop EXECUTE FUNCTION noop()`: "event trigger",
		`DROP EVENT TRIGGER theirs`:                                  "event trigger",
		`GRANT SET ON PARAMETER work_mem TO somebody`:                "roles",
		`REASSIGN OWNED BY somebody TO idle`:                         "a table",
		`REASSIGN OWNED BY earlier TO CURRENT_USER`:                  "a schema",
		`REASSIGN OWNED BY coder TO idle`:                            "cannot be replicated",
		`EXPLAIN ANALYZE SELECT 1 INTO made`:                         "a table",
	} {
		k.refused(cause, inFunction(sql))
		k.refused("cannot be replicated", "CREATE TEMP TABLE around AS "+inFunction(sql))
	}
	k.refused("large object", "CREATE TABLE around AS "+inFunction(`SELECT lo_create(0)`))
	k.refused("large object", "CREATE TEMP TABLE around AS "+inFunction(`SELECT lo_create(0)`))
	k.refused("roles", "CREATE TABLE around AS "+inFunction(`CREATE ROLE other`))
	k.refused("pg_enum", "CREATE TABLE around AS "+inFunction(renameLabel))
	k.refused("pg_enum", "CREATE TEMP TABLE around AS "+inFunction(renameLabel))
	if k.onAll("SELECT count(*) FROM pg_settings WHERE name = 'event_triggers'") == "0" { // before 17
		return
	}
	const off, on = `SET LOCAL event_triggers = off`, `SET LOCAL event_triggers = on`
	for _, sql := range []string{`CREATE TABLE other ()`, `ALTER TABLE t ADD x int`, `ALTER TABLE t RENAME TO u`, `DROP TYPE state`, `CREATE SCHEMA s`, `ALTER FUNCTION run COST 3`} {
		k.refused("cannot be replicated", off, inFunction(sql), on)
		k.refused("cannot be replicated", off, sql, on)
	}
	assert.NoError(k.t, k.commit(off, `ALTER EVENT TRIGGER theirs DISABLE`, writeRow))
}

// clusterMarksAllNodes: CLUSTER … USING fires no event trigger, and PostgreSQL allows it in a read-only transaction.
func clusterMarksAllNodes(k catalogClient) {
	k.role = "somebody"
	const byKey, byName = "CLUSTER sorted USING sorted_pkey", "CLUSTER sorted USING by_name"
	mark := func() string {
		return k.onAll("SELECT string_agg(indexrelid::regclass::text, ' ') FROM pg_index WHERE indrelid = 'sorted'::regclass AND indisclustered")
	}
	require.NoError(k.t, k.commit("CREATE TABLE sorted (id int PRIMARY KEY, name text); CREATE INDEX by_name ON sorted (name)",
		"CREATE FUNCTION sort() RETURNS void LANGUAGE plpgsql AS $$ BEGIN "+byName+"; END $$"))
	for _, step := range []struct {
		texts []string
		mark  string
	}{
		{[]string{inFunction(byKey)}, "sorted_pkey"},
		{[]string{"BEGIN", writeRow, "SELECT sort()", "COMMIT"}, "by_name"},
		{[]string{"BEGIN", "NOTIFY held", inFunction(byKey), "ALTER TABLE sorted RENAME TO moved", "ALTER TABLE moved RENAME TO sorted", "COMMIT"}, "sorted_pkey"},
		{[]string{"CREATE FUNCTION pg_temp.sort() RETURNS void LANGUAGE plpgsql AS $$ BEGIN " + byName + "; END $$", "SELECT pg_temp.sort()"}, "by_name"},
		{[]string{"BEGIN", "SAVEPOINT s", inFunction(byKey), "ROLLBACK TO s", writeRow, "COMMIT"}, "by_name"},
		{[]string{"BEGIN READ ONLY", "SELECT sort()", "COMMIT"}, "by_name"},
		{[]string{"DO $$ BEGIN CREATE INDEX brief ON sorted (name, id); CLUSTER sorted USING brief; DROP INDEX brief; END $$"}, ""},
		{[]string{"CREATE TEMP TABLE own (id int PRIMARY KEY)", inFunction("CLUSTER own USING own_pkey")}, ""},
	} {
		assert.NoError(k.t, k.session(nil, step.texts...), step.texts)
		assert.Equal(k.t, step.mark, mark(), step.texts)
	}
	for _, sql := range []string{byName, "SELECT sort()", "DO $$ BEGIN " + byName + "; END $$"} {
		assert.Equal(k.t, "0A000", sqlState(k.session(nil, "BEGIN READ ONLY", sql, "COMMIT")), sql)
		assert.Empty(k.t, mark(), sql)
	}

	// An index on a broken HOT chain has indcheckxmin, which a rebuild clears.
	for _, rebuild := range []string{"REINDEX TABLE sorted", "TRUNCATE sorted"} {
		require.NoError(k.t, k.commit("DROP INDEX by_name", "INSERT INTO sorted VALUES (1, 'a') ON CONFLICT DO NOTHING", "UPDATE sorted SET name = name || 'b'",
			"CREATE INDEX by_name ON sorted (name)"))
		require.Equal(k.t, "t", k.c.Node(1).Psql("SELECT indcheckxmin FROM pg_index WHERE indexrelid = 'by_name'::regclass"))
		assert.NoError(k.t, k.commit(rebuild, writeRow), rebuild)
	}
}

func catalogWritesOnEveryPath(k catalogClient) {
	const manyLocks = "SELECT count(pg_advisory_xact_lock_shared(i)) FROM generate_series(1, 2100) i"
	for _, before := range [][]string{
		{writeRow},
		{"CREATE TEMP TABLE held ()", writeRow},
		{"SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", "CREATE TEMP TABLE alone ()"},
		{"DECLARE c CURSOR WITH HOLD FOR SELECT 1"},
		{"SET LOCAL track_counts = off"},
		{"CREATE TABLE other ()", "RESET ALL"},
		{manyLocks, "CREATE TEMP TABLE alone ()"},
	} {
		k.refused("pg_enum", append(before, renameLabel)...)
	}
	k.refused("pg_enum", renameLabel, "PREPARE TRANSACTION 'mine'")
	committed := 0
	for _, end := range []string{"COMMIT", "COMMIT AND CHAIN", "SELECT 1; COMMIT AND CHAIN"} { // PostgreSQL 15 itself allows it
		if k.session(nil, "BEGIN READ ONLY", inFunction("SELECT lo_create(0)"), end) == nil {
			committed++
		}
	}
	assert.Equal(k.t, strconv.Itoa(committed), k.onAll("SELECT count(*) FROM pg_largeobject_metadata"))

	// Held open, with a trigger that defers itself again and again.
	deferring := func(last string) string {
		for range 4 {
			last = "SET CONSTRAINTS ALL DEFERRED; INSERT INTO later (note) VALUES (" + mtm.QuoteLiteral(last) + ")"
		}
		return last
	}
	assert.Equal(k.t, "22012", sqlState(k.commit(deferring("SELECT 1 / 0"), "NOTIFY held")))
	assert.NoError(k.t, k.commit(deferring("INSERT INTO written VALUES (-1)"), "NOTIFY held"))
	assert.Equal(k.t, "4|1", k.onAll("SELECT count(*), (SELECT count(*) FROM written WHERE id = -1) FROM later"))
	k.refused("pg_enum", "INSERT INTO later (note) VALUES ("+mtm.QuoteLiteral(renameLabel)+")")
	assert.Equal(k.t, "old", k.onAll("SELECT enum_first(NULL::state)"))
}

// Any role can set mtm's own settings, as any setting that PostgreSQL does not know.
func settingsKeepNoDDL(k catalogClient) {
	settings := strings.Fields(k.onAll("SELECT unnest(mtm.state_settings())"))
	k.role = "somebody"
	add := func(column string) string { return "DO $$ BEGIN ALTER TABLE theirs ADD " + column + " int; END $$" }
	change := func(fields string, local bool) string {
		return fmt.Sprintf("set_config('mtm.ddl_state', jsonb_populate_record(mtm.state(), '%s')::text, %t)", fields, local)
	}
	set := "SELECT " + change(`{"announcer": "gateway"}`, false)
	for _, texts := range [][]string{
		{set, add("a")},
		{"DO $$ BEGIN PERFORM " + change(`{"announcer": "nested"}`, true) + "; ALTER TABLE theirs ADD b int; END $$"},
		{"ALTER TABLE theirs ADD c int", set, add("d"), "RESET mtm.ddl_state"},
		{"CREATE TEMP TABLE held ()", set, add("e")},
		{set, add("f"), "PREPARE TRANSACTION 'mine'"},
	} {
		k.refused("after mtm.ddl_state was changed", texts...)
	}
	const hidden = "CREATE FUNCTION hidden() RETURNS int RETURN 1; "
	for _, field := range []string{`{"depth": 7}`, `{"own": true}`, `{"since": 7}`, `{"tag": "other"}`, `{"rewritten": [7]}`} {
		assert.Error(k.t, k.commit("CREATE TEMP TABLE around AS "+inFunction(hidden+"SELECT "+change(field, true))), field)
	}
	for _, name := range settings {
		assert.Error(k.t, k.commit("CREATE TEMP TABLE around AS "+inFunction(hidden+"SET LOCAL "+name+" = 7")), name)
	}
	for _, change := range []string{
		"SELECT " + change(`{"scope": "temporary"}`, true) + "; SET LOCAL mtm.ddl_nested = ''", "SET LOCAL mtm.ddl_effects = ''; SET LOCAL mtm.ddl_touched = ''", "RESET ALL",
	} {
		k.refused("was changed", "CREATE TEMP TABLE around AS "+inFunction(hidden+change))
		k.refused("was changed", "CREATE TABLE around AS "+inFunction(hidden+change))
	}
	k.refused("not announced", "SELECT mtm.announce('', 'mtm.ddl', '{}')", add("g"), "SELECT mtm.announce('', 'mtm.ddlend', 'temporary')")
	assert.Error(k.t, k.commit("CREATE TEMP TABLE around AS "+inFunction("CREATE TEMP TABLE first (); GRANT ALL ON theirs TO idle")))
	assert.Equal(k.t, "f|f", k.onAll("SELECT to_regproc('hidden') IS NOT NULL, has_table_privilege('idle', 'theirs', 'SELECT')"))

	assert.NoError(k.t, k.session(nil, set, "ALTER TABLE theirs ADD plain int"))
	assert.NoError(k.t, k.commit("SAVEPOINT s", set, add("h"), "INSERT INTO theirs SELECT generate_series(1, 5000)", "ROLLBACK TO s", add("kept")))
	assert.NoError(k.t, k.session(nil, "SET mtm.gateway = off", add("off")))
	assert.NoError(k.t, k.session(map[string]string{"mtm.gateway": "off"}, add("login")))
	assert.Equal(k.t, "id plain kept off login",
		k.onAll("SELECT string_agg(attname, ' ' ORDER BY attnum) FROM pg_attribute WHERE attrelid = 'theirs'::regclass AND attnum > 0"))
	for i, forget := range []string{"SET LOCAL mtm.ddl_nested = ''", "RESET ALL"} {
		name := "sent" + strconv.Itoa(i)
		assert.NoError(k.t, k.commit(inFunction("CREATE FUNCTION "+name+"() RETURNS int RETURN 1; "+forget)))
		assert.Equal(k.t, name, k.onAll("SELECT to_regproc('"+name+"')"))
	}
}

func namesKeepNoDDL(k catalogClient) {
	k.role = "somebody"
	require.NoError(k.t, k.commit(`CREATE FUNCTION "f on pg_temp.x"() RETURNS int RETURN 1`, `CREATE POLICY "p on pg_temp.x" ON theirs`))
	assert.Equal(k.t, "1|1", k.onAll(`SELECT "f on pg_temp.x"(), count(*) FROM pg_policy`))

	require.NoError(k.t, k.commit(inFunction("COMMENT ON TABLE theirs IS 'first'; SELECT 1\"\nPL/pgSQL function run(text) line 1 at EXECUTE\n\"; COMMENT ON TABLE theirs IS 'second'")))
	assert.Equal(k.t, "second", k.onAll("SELECT obj_description('theirs'::regclass)"))

	const twin = "\"plain\"\" statement 1\n\""
	require.NoError(k.t, k.commit(`CREATE FUNCTION plain() RETURNS void LANGUAGE sql AS $$COMMENT ON TABLE theirs IS 'second'$$`,
		`CREATE FUNCTION `+twin+`() RETURNS void LANGUAGE sql AS $$COMMENT ON TABLE theirs IS 'third'$$`))
	k.refused("from this context", "SELECT "+twin+"()")

	require.NoError(k.t, k.commit(inFunction("CREATE TABLE drawn /* mtm.set_sequence( */ (id int)")))
	assert.Equal(k.t, "drawn", k.onAll("SELECT to_regclass('drawn')::text"))
}

func ordinaryCatalogWork(k catalogClient) {
	db := k.onAll("SELECT current_database()")
	local := []string{
		`TRUNCATE t, counted RESTART IDENTITY`, `TRUNCATE scratch RESTART IDENTITY`, `ANALYZE t`, `REINDEX TABLE t`, `REINDEX TABLE scratch`,
		`CLUSTER t USING t_pkey`, `CLUSTER scratch USING scratch_pkey`, `SELECT mtm.setval('counted_id_seq', 7)`, `SELECT mtm.alter_sequences()`,
		`CREATE TEMP TABLE tmp (id serial PRIMARY KEY, u int UNIQUE DEFERRABLE, note text); GRANT ALL ON tmp TO idle; ALTER TABLE tmp OWNER TO idle; DISCARD TEMP`,
		`EXPLAIN ANALYZE SELECT 'x'::text INTO TEMP explained`, `SELECT set_config('search_path', 'pg_temp, public', true), current_schema()`,
		`ALTER TABLESPACE pg_default SET (seq_page_cost = 2)`, `ALTER DATABASE template1 CONNECTION LIMIT 99`, `ALTER DATABASE template1 SET work_mem = 999`,
		`ALTER DATABASE template1 RESET ALL`, `UPDATE pg_database SET datconnlimit = -1 WHERE datname = 'template1'`, `SELECT FROM pg_class WHERE oid = 't'::regclass FOR UPDATE`,
	}
	for _, sql := range local {
		assert.NoError(k.t, k.commit(sql, writeRow, "NOTIFY held"), sql)
		assert.NoError(k.t, k.commit(inFunction(sql)), "in a function: "+sql)
	}
	assert.NoError(k.t, k.commit(`ALTER DATABASE `+db+` CONNECTION LIMIT 99`, `ALTER DATABASE `+db+` SET work_mem = 999`, writeRow, "NOTIFY held"))
	assert.NoError(k.t, k.commit(slices.DeleteFunc(local, func(sql string) bool {
		return strings.Contains(strings.ToLower(sql), "temp ") || strings.Contains(sql, "pg_temp") || strings.HasPrefix(sql, "UPDATE")
	})...))
	assert.NoError(k.t, k.commit(`UPDATE pg_class SET reltuples = 9 WHERE relname IN ('t', 'theirs')`))
	assert.NoError(k.t, k.commit(`TRUNCATE t`, `SAVEPOINT s`, `TRUNCATE t`, `SAVEPOINT u`, `TRUNCATE t`))
	assert.NoError(k.t, k.commit(`CREATE TABLE nokey (a int UNIQUE DEFERRABLE, b text)`, `INSERT INTO nokey VALUES (1)`, `ALTER TABLE nokey ADD c int DEFAULT 1`,
		`CLUSTER nokey USING nokey_a_key`, `ANALYZE nokey`, `RESET ALL`, `TRUNCATE t`, `SELECT mtm.make_table_local('nokey')`))
	assert.NoError(k.t, k.session(nil, `CREATE TABLE parent (); CREATE TABLE child () INHERITS (parent)`, `BEGIN`, `DROP TABLE child`, `ANALYZE parent`, `COMMIT`))
	assert.NoError(k.t, k.commit(`CREATE TABLE elder (a int); CREATE TABLE heir () INHERITS (elder); INSERT INTO heir VALUES (1); ANALYZE elder; DROP TABLE heir; ANALYZE elder`))
	assert.NoError(k.t, k.commit(`CREATE TABLE bare (); CREATE TABLE bare_heir () INHERITS (bare); ANALYZE bare; DROP TABLE bare_heir; ANALYZE bare`))
	assert.NoError(k.t, k.commit(`CREATE EXTENSION citext VERSION '1.4'`, `ALTER EXTENSION citext UPDATE`, `DROP EVENT TRIGGER theirs`, `CREATE ROLE other IN ROLE somebody`,
		`DO $$ BEGIN CREATE ROLE third; GRANT ALL ON t TO third; ALTER ROLE third SET work_mem = 999; REASSIGN OWNED BY coder TO third; END $$`))
	assert.NoError(k.t, k.session(nil, `CREATE MATERIALIZED VIEW view AS SELECT 1 AS id; CREATE UNIQUE INDEX ON view (id)`, `REFRESH MATERIALIZED VIEW CONCURRENTLY view`))
	assert.NoError(k.t, k.session(nil, `SET default_transaction_isolation = serializable`, `CREATE TEMP TABLE tmp (id serial PRIMARY KEY, note text)`,
		`CREATE FUNCTION of_tmp() RETURNS SETOF tmp LANGUAGE sql AS 'TABLE tmp'`, `DROP FUNCTION of_tmp`, `ALTER TABLE tmp OWNER TO idle`, `ALTER TABLE tmp OWNER TO somebody`,
		`BEGIN; TRUNCATE tmp RESTART IDENTITY; CLUSTER tmp USING tmp_pkey; ANALYZE tmp; CREATE TEMP TABLE brief () ON COMMIT DROP; COMMIT`, `BEGIN; DISCARD TEMP; COMMIT`))
	if k.onAll("SELECT to_regproc('pg_restore_relation_stats') IS NULL") == "f" {
		restore := func(table string) string {
			return `SELECT pg_restore_relation_stats('schemaname', 'public', 'relname', '` + table + `', 'relpages', 7)`
		}
		assert.NoError(k.t, k.commit(restore("t"), restore("t_pkey")))
		assert.NoError(k.t, k.commit(`CREATE TABLE restored (a int)`, restore("restored")))
	}
}
