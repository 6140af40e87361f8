package scenario

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// TestNodesStayAlike has statements whose effect once stayed on one node, or was lost in a copy. Some need a newer PostgreSQL than 15.
func TestNodesStayAlike(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Settings: []string{"shared_preload_libraries=pg_stat_statements", "timezone=Asia/Tokyo"}})
	db := c.Node(1).Connect()
	major := one[int](t, db, "SELECT current_setting('server_version_num')::int / 10000")

	execAll(t, db, "CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (2), (1)", "CLUSTER t USING t_pkey",
		"CREATE TABLE p (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY) PARTITION BY RANGE (id)", "CREATE TABLE p1 PARTITION OF p DEFAULT", "CLUSTER p USING p_pkey",
		"CREATE TEMPORARY TABLE tmp (id int PRIMARY KEY)", "CLUSTER tmp USING tmp_pkey", "DROP TABLE tmp",
		"ALTER DATABASE postgres SET work_mem = '5MB'", "CREATE EXTENSION citext VERSION '1.4'", "CREATE EXTENSION pg_stat_statements",
		"CREATE TABLE orders (id int PRIMARY KEY, total int NOT NULL)", "CREATE TABLE archive (LIKE orders)")
	requireOnAll(t, c, "1 2", "SELECT string_agg(id::text, ' ' ORDER BY ctid) FROM t")
	requireOnAll(t, c, "t_pkey p1_pkey", "SELECT string_agg(indexrelid::regclass::text, ' ' ORDER BY indexrelid) FROM pg_index WHERE indisclustered")
	requireOnAll(t, c, "5MB", "SHOW work_mem")
	for _, n := range c.Nodes() {
		pg := n.ConnectPg()
		execSQL(t, pg, "SELECT pg_stat_statements_reset()")
		execSQL(t, db, fmt.Sprintf("INSERT INTO orders VALUES (%d, 1)", n.ID))
		require.Zero(t, one[int](t, pg, "SELECT count(*) FROM pg_stat_statements WHERE query ~ 'mtm-[0-9]'"), "node %d", n.ID)
	}
	if major >= 17 {
		execAll(t, db, "CREATE TABLE twin (LIKE p1 INCLUDING ALL)",
			"CREATE TABLE docs (doc jsonb, at timestamptz GENERATED ALWAYS AS (JSON_VALUE(doc, '$.at' RETURNING timestamptz)) STORED)",
			`INSERT INTO docs VALUES ('{"at": "2030-03-01 10:00"}')`)
		requireOnAll(t, c, "10", "SELECT to_char(at, 'HH24') FROM docs")
		requireOnAll(t, c, "1", "SELECT increment_by::text FROM pg_sequences WHERE sequencename = 'twin_id_seq'")
		execSQL(t, db, "CREATE FUNCTION note_login() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO t VALUES (3); END'")
		_, err := db.Exec(t.Context(), "CREATE EVENT TRIGGER note_login ON login EXECUTE FUNCTION public.note_login()")
		require.Equal(t, "0A000", sqlState(err), "it would make every login fail")
	}
	if major >= 18 {
		execAll(t, db, "CREATE TABLE old (k int UNIQUE)", "INSERT INTO old VALUES (NULL), (1)", "ALTER TABLE old ADD NOT NULL k NOT VALID",
			"ALTER TABLE old ADD r float8 DEFAULT random()")
		changeVirtualTables(t, c)
		requireOnAll(t, c, "true", "SELECT attnotnull::text FROM pg_attribute WHERE attrelid = 'old'::regclass AND attname = 'k'")
	}

	for _, n := range c.Nodes() {
		execAll(t, writableDirectly(t, n), "SET allow_in_place_tablespaces = on", "CREATE TABLESPACE fast LOCATION ''")
	}
	execAll(t, db, "CREATE TABLE placed (id int PRIMARY KEY USING INDEX TABLESPACE fast) TABLESPACE fast", "INSERT INTO placed VALUES (1)")
	execAll(t, db, "CREATE ROLE b", "CREATE ROLE a", "CREATE TABLE ruled (s varchar CHECK (s IN ('a', 'b')), n int REFERENCES p CHECK (n BETWEEN 1 AND 9 AND n <> 5))",
		"CREATE INDEX ON ruled (n) WHERE s IN ('a', 'c')", "CREATE VIEW some_rules AS SELECT n FROM ruled WHERE s IN ('a', 'c') AND n BETWEEN 1 AND 2",
		"CREATE POLICY both_roles ON ruled TO a, b USING (true)", "GRANT SELECT ON ruled TO a", "REVOKE SELECT ON ruled FROM a")
	operate(t, c, "reinit", "3", "--yes")
	requireOnAll(t, c, "2", "SELECT count(*)::text FROM pg_class JOIN pg_tablespace s ON s.oid = reltablespace WHERE spcname = 'fast'")
	requireOnAll(t, c, "1.4", "SELECT extversion FROM pg_extension WHERE extname = 'citext'")
	operate(t, c, "verify", "--settle", "200ms")
}

// changeVirtualTables updates and deletes rows of tables that have a virtual column and no key. Each ANALYZE has the sessions reload the table.
func changeVirtualTables(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	execAll(t, db, "CREATE ROLE tenant", "CREATE SCHEMA virt AUTHORIZATION tenant", "SET ROLE tenant",
		"BEGIN", "CREATE TABLE virt.parent (id int PRIMARY KEY)", "INSERT INTO virt.parent SELECT generate_series(1, 3)",
		"CREATE TABLE virt.t (id int REFERENCES virt.parent ON DELETE CASCADE, n int, twice int GENERATED ALWAYS AS (n * 2) VIRTUAL)",
		"INSERT INTO virt.t VALUES (1, 0), (2, 0), (2, 0), (3, 0)", "UPDATE virt.t SET n = n + 1", "COMMIT",
		`CREATE FUNCTION virt.planned() RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$
			BEGIN ASSERT current_user = 'tenant', 'code of the owner ran as ' || current_user; RETURN 1; END $$`,
		"CREATE STATISTICS virt.s ON (n + virt.planned()) FROM virt.t",
		"CREATE FUNCTION virt.bump() RETURNS void LANGUAGE sql AS 'UPDATE virt.t SET n = n + 1'", "PREPARE bump AS UPDATE virt.t SET n = n + 1")
	for _, change := range []string{
		"UPDATE virt.t SET n = n + 1", "SELECT virt.bump()", "EXECUTE bump", "DO $$ BEGIN EXECUTE 'UPD' || 'ATE virt.t SET n = n + 1'; END $$",
		"DELETE FROM virt.parent WHERE id = 3",
	} {
		execAll(t, db, "ANALYZE virt.t", change)
	}
	execAll(t, db, "DROP STATISTICS virt.s", "RESET ROLE")
	requireOnAll(t, c, "10 10 10", "SELECT string_agg(twice::text, ' ') FROM virt.t")

	execSQL(t, db, "CREATE PUBLICATION own FOR TABLE virt.t")
	_, err := db.Exec(t.Context(), "DELETE FROM virt.t")
	require.Equal(t, "42P10", sqlState(err), "PostgreSQL still guards the user's publication")
	execSQL(t, db, "DROP PUBLICATION own")
}
