package scenario

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// In these scripts, a statement with ~ between its tokens is run in each of the spellings. Table t has one row.
var speltCases = []replayCase{
	{"a default that the same statement replaces", []string{
		"ALTER~TABLE t ADD a float8 DEFAULT random(), ALTER a SET~DEFAULT 0",
		"ALTER~TABLE t ADD~b int DEFAULT pg_backend_pid(), ALTER b SET~DEFAULT 0",
		"ALTER~TABLE t ADD~c bool DEFAULT nullif(current_setting('mtm.gateway', true) IS NULL, false), ALTER c SET~DEFAULT NULL",
	}, "SELECT t FROM t", ""},
	{"a new column that another change writes out", []string{"ALTER~TABLE t ADD a int DEFAULT pg_backend_pid(), ALTER v TYPE bigint"}, "SELECT t FROM t", ""},
	{"the default of a domain, in a typed table", []string{
		"CREATE DOMAIN d AS int DEFAULT pg_backend_pid(); CREATE TYPE c AS (k int); CREATE TABLE u OF c", "INSERT INTO u VALUES (1)",
		"ALTER~TYPE c ADD ATTRIBUTE p d CASCADE",
	}, "SELECT u FROM u", ""},
	{"an old column beside a new one", []string{
		"ALTER TABLE t ADD a int DEFAULT 5", "VACUUM FULL t", "ALTER~TABLE t ADD b int, ALTER a SET DEFAULT 6",
	}, "SELECT t FROM t", "(1,2,5,)"},
	{"new types that read OIDs", []string{
		"CREATE TEMP TABLE x (k int)", "CREATE TABLE u (r regclass); INSERT INTO u VALUES ('u')", "ALTER~TABLE u ALTER r TYPE bigint",
		"ALTER~TABLE t ALTER v TYPE bigint USING~'u'::regclass::oid",
	}, "SELECT concat(t, u) FROM t, u", ""},
	{"settings", []string{
		"SET app.tenant = 7; SET jit = on", `ALTER~TABLE t ADD a int DEFAULT "current_setting"~(~E'app.tenant')::int`,
		"ALTER TABLE t ADD b int DEFAULT current_setting('app.' || 'tenant')::int",
		"CREATE~FUNCTION f() RETURNS int SET~app~.~tenant~FROM~CURRENT SET jit FROM CURRENT RETURN 1",
	}, "SELECT concat(a, (SELECT proconfig FROM pg_proc WHERE oid = 'f'::regproc)) FROM t", "7{app.tenant=7,jit=on}"},
	{"who chose FULL", []string{
		"CREATE TABLE a (k text); CREATE TABLE b (k text); CREATE TABLE c (k text)", "ALTER~TABLE~a~REPLICA~IDENTITY~FULL",
		"ALTER~TABLE b ALTER k SET DEFAULT 'alter table b replica identity full'", "ALTER~TABLE c ADD PRIMARY KEY (k), REPLICA IDENTITY FULL",
		"ALTER TABLE a ADD PRIMARY KEY (k); ALTER TABLE b ADD PRIMARY KEY (k)",
	}, "SELECT string_agg(relreplident::text, '' ORDER BY relname) FROM pg_class WHERE oid = ANY ('{a,b,c}'::regclass[])", "fdf"},
	{"FULL among several statements", []string{"CREATE TABLE u (k int); CREATE TABLE v (k int); INSERT INTO u VALUES (1)",
		"DO $$ BEGIN EXECUTE 'ALTER TABLE u ADD n int; ALTER TABLE v REPLICA IDENTITY FULL; UPDATE u SET n = 1'; END $$",
		"ALTER TABLE u ADD PRIMARY KEY (k); ALTER TABLE v ADD PRIMARY KEY (k)",
	}, "SELECT string_agg(relreplident::text, '' ORDER BY relname) FROM pg_class WHERE oid = ANY ('{u,v}'::regclass[])", "df"},
	{"what is temporary", []string{
		"CREATE TEMP TABLE x (k int PRIMARY KEY); CREATE FUNCTION pg_temp.f() RETURNS int IMMUTABLE RETURN 3",
		"CREATE~TABLE pg_temperature (~LIKE~x INCLUDING ALL)", "CREATE~TABLE u (LIKE pg_temp~.~x)", "INSERT INTO pg_temperature VALUES (1)",
		`ALTER~TABLE pg_temperature ADD a int DEFAULT "pg_temp"~.~f(); ALTER~TABLE #~.~pg_temperature ALTER a DROP DEFAULT`,
		"CREATE~POLICY p ON x", "DROP~POLICY p ON x", "DROP TABLE pg_temp.x, u",
	}, "SELECT concat(p, to_regclass('u')) FROM pg_temperature p", "(1,3)"},
	{"a privilege that is spelt like a kind of object", []string{"CREATE ROLE #_r", "GRANT~TEMP ON~DATABASE #database TO #_r"},
		"SELECT privilege_type FROM pg_database, aclexplode(datacl) WHERE grantee = '#_r'::regrole", "TEMPORARY"},
	{"moments", []string{"CREATE~TABLE u (a timestamptz DEFAULT $m$now$m$, b text[] DEFAULT '{do, it, now}')"}, allDefinitions, ""},
}

// spellingDecidesNothing runs each case at top level and in DO, with comments that name keywords between its tokens.
func spellingDecidesNothing(t *testing.T, c *testcluster.Cluster) {
	for i, rc := range speltCases {
		for k, form := range []string{"%s", "DO $do$ BEGIN %s; END $do$"} {
			spelt := rc
			spelt.script = []string{"CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 2)"}
			for _, sql := range rc.script {
				if strings.Contains(sql, "~") {
					sql = fmt.Sprintf(form, strings.ReplaceAll(sql, "~", "/* pg_temp /* ' */ */-- ; add\n"))
				}
				spelt.script = append(spelt.script, sql)
			}
			t.Run(rc.name, func(t *testing.T) {
				schema := fmt.Sprintf("spelt%d_%d", i, k)
				spelt.run(t, c.For(t), schema)
				spelt.check(t, c.For(t), schema)
			})
		}
	}
	t.Run("a plain cast sends no rows", func(t *testing.T) { plainCastSendsNoRows(t, c.For(t)) })
}

// plainCastSendsNoRows tells by a row that differs on purpose.
func plainCastSendsNoRows(t *testing.T, c *testcluster.Cluster) {
	db, peer := c.Node(1).Connect(), c.Node(2).ConnectPg()
	execSQL(t, db, "CREATE TABLE widened (id int PRIMARY KEY, v int); INSERT INTO widened VALUES (1, 1)")
	c.ExcuseIncidents("committed directly")
	execAll(t, peer, "SET default_transaction_read_only = off", "UPDATE widened SET v = 2")
	execAll(t, db, "ALTER TABLE widened ALTER id TYPE bigint", "ALTER TABLE widened ALTER v TYPE numeric USING v::numeric",
		"DO 'BEGIN ALTER TABLE widened ALTER v TYPE int; END'", "ALTER TABLE widened ADD g int GENERATED ALWAYS AS (id) STORED")
	require.Equal(t, "2", one[string](t, peer, "SELECT v::text FROM widened"))
	execSQL(t, db, "ALTER TABLE widened ALTER v TYPE bigint USING v + 10")
	require.Equal(t, "11", one[string](t, peer, "SELECT v::text FROM widened"))
	operate(t, c, "verify", "--quiet", "--clear-incidents") // which ends the quarantine of node 2
}
