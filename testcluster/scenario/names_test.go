package scenario

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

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
		CREATE VIEW seen AS SELECT 1 AS a; CREATE TABLE views (v seen); CREATE SCHEMA elsewhere; CREATE TABLE shape (); CREATE TABLE cut (); CREATE TABLE mover (id serial PRIMARY KEY);
		CREATE OPERATOR ^ (LEFTARG = text, RIGHTARG = text, FUNCTION = textcat); CREATE SCHEMA blue; CREATE TYPE pair AS (l int, r int);
		CREATE TABLE senior (l int, r int); CREATE TABLE junior () INHERITS (senior); CREATE UNIQUE INDEX loose ON senior (r);
		CREATE FUNCTION g() RETURNS mood IMMUTABLE RETURN 'a'::mood; CREATE TABLE made (v mood GENERATED ALWAYS AS (g()) STORED)`)
	const swap = "ALTER TYPE mood RENAME VALUE 'a' TO 'x'; ALTER TYPE mood RENAME VALUE 'c' TO 'a'; ALTER TYPE mood RENAME VALUE 'x' TO 'c'"
	long := strings.Repeat("n", 59)
	longest := long + "." + long + long
	execAll(t, writer, "CREATE SCHEMA "+long, "CREATE DOMAIN "+longest+" int")
	// Newer servers lock what DDL depends on. There the other session may wait for a writer that has run DDL.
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
		{"rels VALUES (NULL); CREATE VIEW raised2 AS SELECT v::text ^ v::text FROM rels",
			"DROP OPERATOR ^ (text, text) CASCADE; CREATE OPERATOR ^ (LEFTARG = text, RIGHTARG = text, FUNCTION = textcat)", false},
		{"rels VALUES (NULL); ALTER TABLE typed ADD s shape[]", "DROP TABLE shape; CREATE TABLE shape (n int)", false},
		{"rels VALUES (NULL); ALTER TABLE typed ADD cut int", "DROP TABLE cut; CREATE SCHEMA " + long + long + "; CREATE DOMAIN " + long + long + ".d int", true},
		{"rels VALUES (NULL); SET LOCAL search_path = naming, " + long + long + "; ALTER TABLE typed ADD d d",
			"DROP DOMAIN " + long + long + ".d; CREATE DOMAIN " + long + long + ".d text", false},
		{"rels VALUES (NULL); SET LOCAL search_path = blue, naming; CREATE TABLE placed ()", "ALTER SCHEMA blue RENAME TO faded; CREATE SCHEMA blue", false},
		{"rels VALUES (NULL); CREATE TABLE unplaced ()", "DROP SCHEMA blue, faded CASCADE", true},
		{"rels VALUES (NULL); CREATE VIEW field AS SELECT (NULL::pair).l", "ALTER TYPE pair RENAME ATTRIBUTE l TO x; ALTER TYPE pair RENAME ATTRIBUTE r TO l", false},
		{"rels VALUES (NULL); CREATE VIEW field2 AS SELECT (NULL::junior).l", "ALTER TABLE senior RENAME l TO x; ALTER TABLE senior RENAME r TO l", false},
		{"rels VALUES (NULL); CREATE VIEW field3 AS SELECT (NULL::junior).x", "ALTER TABLE senior DROP x, ADD x int", false},
		{"rels VALUES ('loose')", "ALTER TABLE senior ADD CONSTRAINT tight UNIQUE USING INDEX loose; CREATE INDEX loose ON senior (l)", false},
		{"rels VALUES ('tight')", "ALTER TABLE senior ADD y int", true},
		{"versions VALUES (NULL)", "ALTER TABLE versioned ADD CHECK (c > 0)", true},
		{named, `DROP TABLE old1; ALTER TABLE old2 RENAME TO old3; ALTER TABLE "Log ä" ADD n int`, true},
		{named, `BEGIN; SAVEPOINT s; DROP TABLE "Log ä"; ROLLBACK TO s; CREATE TABLE other (); COMMIT`, true},
		{"moods VALUES ('{a}')", "ALTER TYPE mood ADD VALUE 'd'; DROP TABLE old3", true},
		{named + `; DROP TABLE "Log ä"`, "DROP ROLE named1, named2", true},
	} {
		sendEach(t, writer, "BEGIN", "INSERT INTO "+tc.insert)
		if locks && !tc.commits && strings.Contains(tc.insert, ";") {
			if err := errOf(sessions[i%2].Exec(t.Context(), "SET LOCAL lock_timeout = 500; "+tc.ddl)); err != nil {
				require.Contains(t, []string{"55P03", "40001"}, sqlState(err), "%s: %v", tc.ddl, err) // on the other node it loses
				execSQL(t, writer, "ROLLBACK")
				execSQL(t, sessions[i%2], tc.ddl)
				sendEach(t, writer, "BEGIN", "INSERT INTO "+tc.insert, "COMMIT")
				continue
			}
		} else {
			execSQL(t, sessions[i%2], tc.ddl)
		}
		if err := errOf(writer.Exec(t.Context(), "COMMIT")); tc.commits {
			require.NoError(t, err, tc.ddl)
		} else {
			require.ErrorContains(t, err, "40001", tc.ddl)
			sendEach(t, writer, "BEGIN", "INSERT INTO "+tc.insert, "COMMIT")
		}
	}
	execSQL(t, writer, "DROP SCHEMA naming, elsewhere, "+long+", "+long+long+" CASCADE")
}

// namesInFlight: DDL does not overtake a transaction that node 3 is still applying, if that has a name which the DDL takes away.
func namesInFlight(t *testing.T, c *testcluster.Cluster) {
	writer, slow := c.Node(1).Connect(), c.Node(3).ConnectPg()
	execSQL(t, writer, `CREATE SCHEMA flight; SET search_path = flight; CREATE TYPE mood AS ENUM ('a', 'b'); CREATE TABLE moods (v mood); CREATE TABLE brake (n int);
		CREATE FUNCTION brake(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
			WHILE EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND objid = 5656) LOOP PERFORM pg_sleep(0.01); END LOOP; RETURN n; END $$;
		CREATE INDEX ON brake (brake(n))`)
	const swap = "ALTER TYPE mood RENAME VALUE 'a' TO 'x'; ALTER TYPE mood RENAME VALUE 'b' TO 'a'; ALTER TYPE mood RENAME VALUE 'x' TO 'b'"
	for id := 1; id <= 2; id++ {
		db := c.Node(id).Connect()
		execAll(t, db, "SET search_path = flight", "CREATE TYPE unrelated AS ENUM ()")
		execSQL(t, slow, "SELECT pg_advisory_lock(5656)")
		sendEach(t, writer, "BEGIN", "INSERT INTO brake DEFAULT VALUES; INSERT INTO moods VALUES ('a')")
		written := inBackground(t, writer, "COMMIT")
		awaitRows(t, c, slow, "SELECT DISTINCT 'slow' FROM pg_stat_activity WHERE application_name = 'mtm_apply' AND wait_event = 'PgSleep'", "slow")
		execSQL(t, db, "DROP TYPE unrelated")
		swapped := errOf(db.Exec(t.Context(), "BEGIN;"+swap+"; COMMIT"))
		execSQL(t, slow, "SELECT pg_advisory_unlock(5656)")
		loser, winner := swapped, <-written
		if id == 2 { // DDL of another node wins a conflict
			loser, winner = winner, loser
		}
		require.ErrorContains(t, loser, "40001")
		require.NoError(t, winner)
	}
	for _, n := range c.Nodes() {
		require.Equal(t, "b", one[string](t, n.Connect(), "SELECT string_agg(v::text, ' ' ORDER BY v::text) FROM flight.moods"), "node %d", n.ID)
	}
	execSQL(t, writer, "DROP SCHEMA flight CASCADE")
}

// tablesNewerThanTheSnapshot: what mtm knows of such an object is hidden too, so DDL neither alters it nor builds upon it.
func tablesNewerThanTheSnapshot(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	execSQL(t, db, "CREATE TABLE whole (n int PRIMARY KEY) PARTITION BY LIST (n); CREATE TABLE rekeyed (i int PRIMARY KEY, j int NOT NULL)")
	execSQL(t, db, `CREATE TABLE late (i int NOT NULL, j int UNIQUE); ALTER TABLE late REPLICA IDENTITY FULL;
		CREATE TABLE elder (i int); CREATE TABLE early () INHERITS (elder);
		CREATE TABLE twin (a int NOT NULL UNIQUE, b int NOT NULL UNIQUE); ALTER TABLE twin REPLICA IDENTITY USING INDEX twin_a_key;
		CREATE TABLE marked (a int NOT NULL); CREATE UNIQUE INDEX mark ON marked (a); CREATE VIEW first_name AS SELECT 1; CREATE TYPE grown AS (a int)`)
	for _, tc := range []struct{ other, alter string }{
		{"CREATE TABLE unseen (n int)", "DO $$ BEGIN ALTER TABLE unseen REPLICA IDENTITY FULL; END $$"},
		{"TRUNCATE unseen", "ALTER TABLE unseen ADD m int"},
		{"CREATE TABLE heir (PRIMARY KEY (m)) INHERITS (unseen)", "ALTER TABLE unseen DROP m"},
		{"ALTER TABLE heir ADD PRIMARY KEY (n)", "ALTER TABLE unseen DROP n"},
		{"ALTER TABLE rekeyed DROP CONSTRAINT rekeyed_pkey, ADD PRIMARY KEY (j)", "ALTER TABLE rekeyed DROP j"},
		{"ALTER TABLE late ADD PRIMARY KEY (i)", "ALTER TABLE late REPLICA IDENTITY DEFAULT"},
		{"ALTER TABLE late INHERIT elder", "ALTER TABLE elder ALTER i TYPE regclass"},
		{"ALTER TABLE twin REPLICA IDENTITY USING INDEX twin_b_key", "ALTER TABLE twin DROP b"},
		{"CREATE TABLE piece (n int NOT NULL)", "ALTER TABLE whole ATTACH PARTITION piece DEFAULT"},
		{"CREATE TYPE shade AS ENUM ('a')", "CREATE TABLE shaded (v shade[])"},
		{"ALTER TYPE grown ADD ATTRIBUTE s shade", "CREATE TABLE holder (v grown PRIMARY KEY)"},
		{"CREATE DOMAIN pointer regclass", "ALTER TABLE holder ADD p pointer"},
		{"CREATE TABLE indexed (i int)", "CREATE INDEX ON indexed ((i + 1))"},
		{"ALTER TABLE whole DETACH PARTITION piece; CREATE TABLE slice PARTITION OF whole DEFAULT", "CREATE INDEX ON whole ((n + 1))"},
		{"ALTER TABLE marked REPLICA IDENTITY USING INDEX mark", "DROP INDEX mark"},
		{"CREATE DOMAIN code int; CREATE TABLE coded (i code PRIMARY KEY, j int)", "DROP DOMAIN code CASCADE"},
		{"ALTER VIEW first_name RENAME TO second_name", "ALTER VIEW second_name RENAME TO third_name"},
		{"ALTER TYPE shade RENAME TO tone", "ALTER TYPE tone RENAME TO hue"},
	} {
		sendEach(t, db, "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT 1")
		execSQL(t, c.Node(2).Connect(), tc.other)
		require.ErrorContains(t, errOf(db.Exec(t.Context(), tc.alter)), "40001", tc.alter)
		sendEach(t, db, "ROLLBACK", "BEGIN ISOLATION LEVEL REPEATABLE READ", tc.alter, "COMMIT")
	}
	sendEach(t, db, "BEGIN ISOLATION LEVEL SERIALIZABLE", "SELECT 1")
	execSQL(t, c.Node(2).Connect(), "TRUNCATE coded; CREATE TABLE beside (v hue)")
	sendEach(t, db, "CREATE TABLE unhindered (id serial PRIMARY KEY, v hue CHECK (v = 'a'))", "CREATE INDEX ON unhindered (v)", "ALTER TABLE unhindered ADD g grown",
		"CREATE VIEW reading AS TABLE coded", "DROP VIEW reading", "DROP TABLE unhindered", "COMMIT")
	execSQL(t, db, "SELECT FROM pg_class WHERE oid = 'rekeyed'::regclass FOR UPDATE") // that is no change
	sendEach(t, db, "BEGIN ISOLATION LEVEL REPEATABLE READ", "ALTER TABLE rekeyed ALTER i SET DEFAULT 1", "ALTER TABLE rekeyed REPLICA IDENTITY FULL, ADD PRIMARY KEY (i)", "COMMIT")
	require.Equal(t, "f", one[string](t, db, "SELECT relreplident::text FROM pg_class WHERE oid = 'rekeyed'::regclass"))
	execSQL(t, db, "DROP TABLE twin, late, early, elder, rekeyed, heir, unseen, whole, piece, marked, shaded, holder, indexed, coded, beside")
	execSQL(t, db, "DROP VIEW third_name; DROP TYPE grown, hue, pointer")
}

// dependentsNewerThanTheSnapshot: a table that the snapshot hides may use the function or type that DDL changes, and a function's text may call
// one that has changed. The origin would not learn which settings the table's writers must tell.
func dependentsNewerThanTheSnapshot(t *testing.T, c *testcluster.Cluster) {
	db, other := c.Node(1).Connect(), c.Node(2).Connect()
	define := func(name, body string) string {
		return "CREATE OR REPLACE FUNCTION stale." + name + "(int) RETURNS text IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN " + body + "; END $$"
	}
	reads := func(name string) string { return define(name, "current_setting('app."+name+"', true)") }
	execAll(t, db, "CREATE SCHEMA stale", define("a", "1"), define("b", "1"), define("c", "1"), define("d", "1"), define("caller", "stale.d($1)"),
		define("inner_most", "1"), define("early", "stale.late($1)"), "CREATE TABLE stale.old (i int); CREATE TYPE stale.key AS (i int)")
	for _, tc := range []struct{ other, alter, told string }{
		{"CREATE TABLE stale.new (i int); CREATE INDEX ON stale.new (stale.a(i))", reads("a"), "app.a"},
		{"CREATE INDEX ON stale.old (stale.b(i))", reads("b"), "app.b"},
		{"CREATE INDEX ON stale.old (stale.c(i))", reads("c"), "app.c"},
		{reads("d"), "CREATE INDEX ON stale.old (stale.caller(i))", "app.d"},
		{define("c", "current_setting('app.c', true) || stale.inner_most($1)"), reads("inner_most"), "app.inner_most"},
		{reads("late"), "CREATE INDEX ON stale.old (stale.early(i))", "app.late"},
		{"CREATE TABLE stale.keyed (k stale.key)", "ALTER TYPE stale.key ADD ATTRIBUTE j int", ""},
	} {
		sendEach(t, db, "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT 1")
		execSQL(t, other, tc.other)
		assert.ErrorContains(t, errOf(db.Exec(t.Context(), tc.alter)), "40001", tc.alter)
		sendEach(t, db, "ROLLBACK", "BEGIN ISOLATION LEVEL REPEATABLE READ", tc.alter, "COMMIT")
		require.Contains(t, one[string](t, c.Node(1).ConnectPg(), "SELECT string_agg(encode(tgargs, 'escape'), '') FROM pg_trigger"), tc.told)
	}
	execSQL(t, db, "DROP SCHEMA stale CASCADE")
}
