package scenario

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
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

// retiredNames: a transaction does not commit a name that another has taken away meanwhile, on its own node or on another.
func retiredNames(t *testing.T, c *testcluster.Cluster) {
	sessions := []*pgx.Conn{c.Node(1).Connect(), c.Node(2).Connect(), c.Node(1).Connect()}
	for _, db := range sessions {
		execSQL(t, db, "SET search_path = naming")
	}
	writer := sessions[2]
	execSQL(t, writer, `CREATE SCHEMA naming; CREATE TYPE mood AS ENUM ('a', 'b'); CREATE DOMAIN rel AS regclass; CREATE TYPE two AS (a text, b text);
		CREATE TABLE "Log ä" (); CREATE ROLE named1; CREATE FUNCTION f() RETURNS int RETURN 1; CREATE TABLE procs (v regproc);
		CREATE TABLE rels (v regclass); CREATE TABLE nested (v rel[]); CREATE TABLE moods (v mood[]); CREATE TABLE roles (v regrole); CREATE TABLE twos (v two);
		CREATE TABLE versioned (a int, b int); CREATE TABLE versions (v versioned); CREATE TABLE acls (v aclitem); CREATE TABLE "ж" (); CREATE TABLE "ы" ();
		CREATE VIEW seen AS SELECT 1 AS a; CREATE TABLE views (v seen); CREATE SCHEMA elsewhere; CREATE TABLE mover (id serial PRIMARY KEY);
		CREATE OPERATOR ^ (LEFTARG = text, RIGHTARG = text, FUNCTION = textcat);
		CREATE FUNCTION g() RETURNS mood IMMUTABLE RETURN 'a'::mood; CREATE TABLE made (v mood GENERATED ALWAYS AS (g()) STORED)`)
	const swap = "ALTER TYPE mood RENAME VALUE 'a' TO 'x'; ALTER TYPE mood RENAME VALUE 'c' TO 'a'; ALTER TYPE mood RENAME VALUE 'x' TO 'c'"
	long := strings.Repeat("n", 59)
	longest := long + "." + long + long
	execAll(t, writer, "CREATE SCHEMA "+long, "CREATE DOMAIN "+longest+" int")
	// Newer servers lock what DDL depends on. There the other session would wait in these cases.
	waits := regexp.MustCompile(`regclass DEFAULT|VIEW raised|typed ADD [egl] `)
	sendEach(t, writer, "BEGIN", "CREATE DOMAIN probe mood")
	locks := one[bool](t, writer, "SELECT EXISTS (SELECT FROM pg_locks WHERE objid = 'mood'::regtype)")
	execSQL(t, writer, "ROLLBACK")
	const move = "ALTER TABLE mover SET SCHEMA elsewhere; CREATE TABLE mover (id serial PRIMARY KEY)"
	const named, anew = `rels VALUES ('"Log ä"')`, `; CREATE TABLE "Log ä" ()`
	for i, tc := range []struct {
		insert, ddl string
		commits     bool
	}{
		{named, `ALTER TABLE "Log ä" RENAME TO old1` + anew, false},
		{named, `DO $$ BEGIN ALTER TABLE "Log ä" /**/ RENAME TO old2` + anew + "; END $$", false},
		{named, `DROP TABLE "Log ä"` + anew, false},
		{`nested VALUES (ARRAY['"Log ä"'::rel])`, `DROP TABLE "Log ä"` + anew, false},
		{"procs VALUES ('f')", "DROP FUNCTION f; CREATE FUNCTION f() RETURNS int RETURN 2", false},
		{"moods VALUES ('{a}')", "ALTER TYPE mood RENAME VALUE 'a' TO 'c'; ALTER TYPE mood RENAME VALUE 'b' TO 'a'", false},
		{"twos VALUES ('(a,b)')", "ALTER TYPE two DROP ATTRIBUTE a, ADD ATTRIBUTE c text", false},
		{"roles VALUES ('named1')", "ALTER ROLE named1 RENAME TO named2; CREATE ROLE named1", false},
		{"acls VALUES ('named1=r/named1')", "DROP ROLE named2; ALTER ROLE named1 RENAME TO named2; CREATE ROLE named1", false},
		{"made DEFAULT VALUES", swap, false},
		{"procs VALUES (NULL); ALTER TABLE procs ADD m mood DEFAULT 'a'", swap, false},
		{"versions VALUES ('(1,2)')", "ALTER TABLE versioned DROP a, ADD c int", false},
		{`rels VALUES ('"ж"')`, `DROP TABLE "ж"; CREATE TABLE "ж" ()`, false},
		{"rels VALUES ('rels')", `DROP TABLE "ы"`, true},
		{`procs VALUES (NULL); ALTER TABLE procs ADD r regclass DEFAULT '"Log ä"'; ALTER TABLE procs ALTER r DROP DEFAULT`, `ALTER TABLE "Log ä" RENAME TO old0` + anew, false},
		{"views VALUES (NULL)", "CREATE OR REPLACE VIEW seen AS SELECT 1 AS a, 2 AS b", false},
		{"rels VALUES (NULL); CREATE TABLE later AS SELECT NULL::versioned AS v", "ALTER TABLE versioned ADD d int", false},
		{"rels VALUES (NULL); CREATE INDEX ON rels (v)", swap + "; ALTER TABLE versioned ADD e int", true},
		{"rels VALUES (NULL); CREATE TABLE typed (v two)", "ALTER TYPE two RENAME TO former; CREATE TYPE two AS (a int)", false},
		{"rels VALUES (NULL); CREATE TABLE filled (v versioned DEFAULT '(1,2,3,4)')", "ALTER TABLE versioned DROP b, ADD f int", false},
		{"rels VALUES (NULL); CREATE TEMP TABLE own AS SELECT 'a'; ALTER TABLE typed ADD n int DEFAULT 0", swap, true},
		{"rels VALUES ('mover_pkey')", move, false},
		{"rels VALUES ('rels'); CREATE VIEW constant AS SELECT ''::text", "DROP TABLE elsewhere.mover; " + move + `; DROP TABLE elsewhere.mover;
			ALTER FUNCTION f SET SCHEMA elsewhere; ALTER TYPE former RENAME ATTRIBUTE b TO value`, true},
		{"rels VALUES ('mover_id_seq')", move, false},
		{"rels VALUES (NULL); CREATE VIEW raised AS SELECT v::text ^ v::text FROM rels",
			"ALTER OPERATOR ^ (text, text) SET SCHEMA elsewhere; CREATE OPERATOR ^ (LEFTARG = text, RIGHTARG = text, FUNCTION = text_larger)", false},
		{"rels VALUES (NULL); ALTER TABLE typed ADD m mover", "ALTER TABLE mover RENAME TO old4; CREATE TABLE mover (); CREATE TYPE gone AS ()", false},
		{"rels VALUES (NULL); ALTER TABLE typed ADD a _mover", "ALTER TABLE mover RENAME TO old5; CREATE TABLE mover ()", false},
		{"rels VALUES (NULL); ALTER TABLE typed ADD o mover", "ALTER TABLE elsewhere.mover RENAME TO old", true},
		{"rels VALUES (NULL); ALTER TABLE typed ADD g gone", "DROP TYPE gone; CREATE TYPE gone AS ENUM ()", false},
		{"rels VALUES (NULL); ALTER TABLE typed ADD l " + longest, "DROP DOMAIN " + longest + "; CREATE DOMAIN " + longest + " text", false},
		{"rels VALUES (NULL); ALTER TABLE typed ADD mover int", "ALTER TABLE mover ADD attribute text; CREATE TYPE element AS ENUM ()", true},
		{"rels VALUES (NULL); ALTER TABLE typed ADD e _element", "DROP TYPE element; CREATE TYPE element AS ()", false},
		{"rels VALUES (NULL); CREATE VIEW star AS SELECT * FROM rels", "ALTER OPERATOR ^ (text, text) SET (RESTRICT = NONE)", true},
		{"versions VALUES (NULL)", "ALTER TABLE versioned ADD CHECK (c > 0)", true},
		{named, `DROP TABLE old1; ALTER TABLE old2 RENAME TO old3; ALTER TABLE "Log ä" ADD n int`, true},
		{named, `BEGIN; SAVEPOINT s; DROP TABLE "Log ä"; ROLLBACK TO s; CREATE TABLE other (); COMMIT`, true},
		{"moods VALUES ('{a}')", "ALTER TYPE mood ADD VALUE 'd'; DROP TABLE old3", true},
		{named + `; DROP TABLE "Log ä"`, "DROP ROLE named1, named2", true},
	} {
		if locks && waits.MatchString(tc.insert) {
			continue
		}
		sendEach(t, writer, "BEGIN", "INSERT INTO "+tc.insert)
		execSQL(t, sessions[i%2], tc.ddl)
		if err := errOf(writer.Exec(t.Context(), "COMMIT")); tc.commits {
			require.NoError(t, err, tc.ddl)
		} else {
			require.ErrorContains(t, err, "40001", tc.ddl)
			sendEach(t, writer, "BEGIN", "INSERT INTO "+tc.insert, "COMMIT")
		}
	}
	execSQL(t, writer, "DROP SCHEMA naming, elsewhere, "+long+" CASCADE")
}
