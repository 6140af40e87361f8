package scenario

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// derivedAlike: the writers' time zone and tenant are their sessions' own, and rows reach the other nodes in every way there is.
func derivedAlike(t *testing.T, c *testcluster.Cluster) {
	session := []string{"SET ROLE clerk", "SET search_path = shop", "SET TimeZone = 'Pacific/Kiritimati'", "SET shop.tenant = 'a'", "SET enable_seqscan = off"}
	admin, db, other := c.Node(1).Connect(), c.Node(1).Connect(), c.Node(2).Connect()
	execSQL(t, admin, "CREATE ROLE clerk; CREATE SCHEMA shop AUTHORIZATION clerk")
	execAll(t, db, session...)
	execAll(t, other, session...)
	everywhere := func(want int, from string) {
		t.Helper()
		for _, n := range c.Nodes() {
			reader := n.Connect()
			execAll(t, reader, session...)
			require.Equal(t, want, one[int](t, reader, "SELECT count(*) FROM "+from), "node %d: %s", n.ID, from)
			require.NoError(t, reader.Close(t.Context()))
		}
	}
	const indexed = " WHERE day_of(at) = 'a02'"
	execAll(t, db, `CREATE FUNCTION day_of(t timestamptz) RETURNS text LANGUAGE plpgsql IMMUTABLE
			AS $$ BEGIN RETURN current_setting('shop.tenant', true) || to_char(t, 'DD'); END $$`,
		"CREATE TABLE sale (id int PRIMARY KEY, at timestamptz DEFAULT '2026-05-02 00:30', note text DEFAULT repeat('x', 1000))", "INSERT INTO sale VALUES (1)")

	// An old snapshot holds the build up when writers already keep the index.
	execAll(t, admin, "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT 1")
	built := make(chan error)
	go func() {
		_, err := db.Exec(t.Context(), "CREATE INDEX CONCURRENTLY ON sale (day_of(at))")
		built <- err
	}()
	for _, n := range c.Nodes() {
		awaitRows(t, c, n.ConnectPg(), "SELECT 'kept' FROM pg_index WHERE indrelid = 'shop.sale'::regclass AND indisready AND NOT indisprimary", "kept")
	}
	execSQL(t, other, "INSERT INTO sale VALUES (2)")
	execSQL(t, admin, "COMMIT")
	require.NoError(t, <-built)
	everywhere(2, "sale"+indexed)

	execAll(t, db, "BEGIN", "ALTER TABLE sale ADD day text GENERATED ALWAYS AS (day_of(at)) STORED",
		"INSERT INTO sale VALUES (3)", "PREPARE TRANSACTION 'sale'", "COMMIT PREPARED 'sale'",
		"BEGIN", "CREATE TEMP TABLE held () ON COMMIT DROP", "INSERT INTO sale VALUES (4)", "COMMIT",
		"INSERT INTO sale SELECT generate_series(7, 2000)", "BEGIN ISOLATION LEVEL SERIALIZABLE", "INSERT INTO sale VALUES (5)")
	execAll(t, other, "BEGIN ISOLATION LEVEL SERIALIZABLE", "INSERT INTO sale VALUES (6)", "COMMIT")
	execSQL(t, db, "COMMIT")
	everywhere(2000, "sale"+indexed+" AND day = 'a02'")

	execAll(t, db, "CREATE TABLE altered AS SELECT at FROM sale WHERE id = 1", "BEGIN",
		"ALTER TABLE altered ADD day text GENERATED ALWAYS AS (day_of(at)) STORED", "INSERT INTO altered SELECT at FROM altered",
		"CREATE TABLE made (at timestamptz)", "CREATE INDEX ON made (day_of(at))", "INSERT INTO made SELECT at FROM altered", "COMMIT")
	execSQL(t, db, "ALTER TABLE altered ALTER day TYPE varchar(9)")
	everywhere(2, "altered WHERE day = 'a02'")
	everywhere(2, "made"+indexed)

	execAll(t, db, "DELETE FROM sale WHERE id > 300", "CREATE MATERIALIZED VIEW sales AS SELECT at FROM sale", "CREATE INDEX ON sales (day_of(at))",
		"REFRESH MATERIALIZED VIEW sales", "SET shop.tenant = 'b'", "ALTER TABLE sale ADD luck float8 DEFAULT random()")
	everywhere(300, "sales"+indexed)
	everywhere(300, "(SELECT * FROM sale WHERE day_of(at) = 'b02' OFFSET 0) s WHERE day = 'a02'")
	execAll(t, db, "ALTER TABLE sale DISABLE TRIGGER ALL", "UPDATE sale SET luck = 0", "DO $$ BEGIN ALTER TABLE sale ENABLE TRIGGER ALL; END $$")
	everywhere(300, "sale WHERE day = 'a02' AND luck = 0")
	execAll(t, admin, "CREATE TABLE shop.unset AS SELECT now() AS at", "CREATE INDEX ON shop.unset (shop.day_of(at))", "GRANT SELECT ON shop.unset TO clerk")
	everywhere(1, "unset WHERE day_of(at) IS NULL")
	execSQL(t, admin, "DROP SCHEMA shop CASCADE; DROP ROLE clerk")
}

// danglingAliases: each node can change a row whose key names a dropped object, and the others change the same one.
func danglingAliases(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	execAll(t, db, "CREATE SCHEMA alias", "SET search_path = alias", "CREATE TEMP TABLE shifts_oids (t text)", "CREATE TYPE pair AS (y regtype[], n int)",
		"CREATE TABLE registry (rel regclass PRIMARY KEY, n int); CREATE TABLE nested (p pair PRIMARY KEY, n int); CREATE TABLE beside (n int PRIMARY KEY, rel regclass)")
	for n := 1; n <= 4; n++ {
		execSQL(t, db, fmt.Sprintf(`CREATE TABLE t%[1]d (); INSERT INTO registry VALUES ('t%[1]d', %[1]d);
			INSERT INTO nested VALUES (('{t%[1]d}', 0), %[1]d); INSERT INTO beside VALUES (%[1]d, 't%[1]d')`, n))
	}
	execSQL(t, db, "DROP TABLE t1, t2, t3; ALTER TABLE t4 RENAME TO renamed; DELETE FROM registry WHERE n = 2")
	for i, table := range []string{"registry", "nested", "beside"} {
		execAll(t, c.Node(1+i).Connect(), "BEGIN", "SELECT FROM alias."+table+" FOR UPDATE", "DELETE FROM alias."+table+" WHERE n = 2",
			"UPDATE alias."+table+" SET n = 10 * n WHERE n > 2", "COMMIT")
	}
	for _, n := range c.Nodes() {
		require.Equal(t, "1 30 40renamed", one[string](t, n.Connect(), `SELECT string_agg(concat(n, relname), ' ' ORDER BY n)
			FROM alias.registry NATURAL JOIN alias.nested NATURAL JOIN alias.beside LEFT JOIN pg_class ON oid = rel`), "node %d", n.ID)
	}
	execSQL(t, db, "DROP SCHEMA alias CASCADE")
}
