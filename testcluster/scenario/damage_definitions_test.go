package scenario

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

func TestDamagedDefinitionsAreMendedInPlace(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	runDamageSteps(t, testcluster.Options{}, definitionsOfEveryKind, rolesAndTheDatabase, rowsAndDefinitionsNeedEachOther, applyKnowsWhatWasMended,
		aLargeIndexIsMissing, onlyWhatACopyCuresIsCopied)
}

const definedObjects = `CREATE FUNCTION twice(n int, m int DEFAULT 2) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
		IF current_user <> 'shop' AND current_setting('application_name') = 'mtm_repair' THEN RAISE 'ran as %', current_user; END IF; RETURN n * m; END $$;
	CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'; CREATE PROCEDURE idle() LANGUAGE sql AS 'SELECT 1';
	CREATE TABLE "a'B" (id int PRIMARY KEY, "v v" int NOT NULL DEFAULT 1 CONSTRAINT small CHECK (twice("v v") < 99), w varchar(9) UNIQUE, last text);
	INSERT INTO "a'B" VALUES (1, 1, 'w', 'kept'); CREATE INDEX doubled ON "a'B" (twice(id)); COMMENT ON INDEX doubled IS 'it''s';
	CREATE TABLE kid (id int CONSTRAINT up REFERENCES "a'B"); CREATE TABLE lost (id int PRIMARY KEY, v text NOT NULL DEFAULT 'x'); INSERT INTO lost VALUES (1);
	CREATE VIEW seen AS SELECT id FROM "a'B"; CREATE VIEW above AS SELECT 1 AS one; CREATE VIEW top AS TABLE above;
	GRANT SELECT ON seen TO PUBLIC; GRANT UPDATE (id) ON seen, "a'B" TO reader; COMMENT ON COLUMN seen.id IS 'shown'; GRANT SELECT ON kid TO reader WITH GRANT OPTION;
	CREATE TRIGGER passing BEFORE INSERT ON kid FOR EACH ROW EXECUTE FUNCTION pass(); CREATE TRIGGER paused BEFORE UPDATE ON kid FOR EACH ROW EXECUTE FUNCTION pass();
	CREATE POLICY mine ON kid TO reader USING (id > 0); CREATE STATISTICS pairs ON id, w FROM "a'B"; CREATE TYPE mood AS ENUM ('sad');
	CREATE TABLE parted (id int) PARTITION BY RANGE (id); CREATE TABLE low PARTITION OF parted FOR VALUES FROM (0) TO (9); CREATE INDEX by_id ON parted (id)`

const strayDefinitions = `DROP INDEX doubled; CREATE INDEX stray ON t (note); DROP INDEX by_id; ALTER INDEX t_owner_idx RENAME TO other;
	ALTER TABLE "a'B" ALTER "v v" DROP NOT NULL, ALTER "v v" SET DEFAULT 2, ALTER id SET DEFAULT 0, DROP CONSTRAINT small, DROP CONSTRAINT "a'B_w_key",
		ALTER w TYPE varchar(20), DROP last, SET (fillfactor = 50), ENABLE ROW LEVEL SECURITY, ADD CHECK (id > 0);
	ALTER TABLE kid DROP CONSTRAINT up, ADD extra int DEFAULT 5, DISABLE TRIGGER paused; DROP TRIGGER passing ON kid; ALTER POLICY mine ON kid USING (true);
	REVOKE GRANT OPTION FOR SELECT ON kid FROM reader; GRANT DELETE ON "a'B" TO reader; COMMENT ON TABLE kid IS 'stray'; ALTER TABLE parted OWNER TO reader;
	CREATE OR REPLACE VIEW seen AS SELECT id, 1 AS more FROM "a'B"; DROP VIEW top, above; DROP TABLE lost; DROP TYPE mood; DROP PROCEDURE idle; DROP STATISTICS IF EXISTS pairs;
	CREATE OR REPLACE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'; REVOKE EXECUTE ON FUNCTION twice FROM PUBLIC;
	CREATE RULE never AS ON DELETE TO kid DO INSTEAD NOTHING; CREATE SCHEMA own; CREATE FUNCTION own.f() RETURNS int RETURN 1; CREATE EXTENSION citext;
	CREATE TABLE own.scratch (id serial PRIMARY KEY, v citext); INSERT INTO own.scratch (v) VALUES ('precious'); CREATE TABLE high PARTITION OF parted DEFAULT;
	CREATE OPERATOR own.=== (LEFTARG = int, RIGHTARG = int, FUNCTION = int4eq); CREATE COLLATION own.plain FROM "C"; CREATE PUBLICATION "Feed" FOR TABLE t;
	CREATE CAST (own.scratch AS int) WITH INOUT; CREATE TEXT SEARCH CONFIGURATION own.words (COPY = simple); CREATE TEXT SEARCH DICTIONARY own.list (TEMPLATE = simple);
	CREATE FOREIGN DATA WRAPPER far; CREATE SERVER away FOREIGN DATA WRAPPER far;
	CREATE FUNCTION own.noted() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'; CREATE EVENT TRIGGER noting ON sql_drop EXECUTE FUNCTION own.noted()`

// mendsInPlace runs a repair that must succeed without a fresh copy.
func mendsInPlace(t *testing.T, c *testcluster.Cluster, args ...string) string {
	t.Helper()
	out := repairing(t, c, 0, args...)
	require.NotContains(t, out, "fresh copy")
	return out
}

func definitionsOfEveryKind(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, c.Node(1).Connect(), "CREATE ROLE reader")
	runAsShop(t, c.Node(1), definedObjects)
	runAsShop(t, c.Node(1), "INSERT INTO kid VALUES (1)") // each node now knows the table
	bypassOn(t, c, 3, strayDefinitions)
	bypassOn(t, c, 1, "CREATE INDEX another ON t (note)")
	require.Contains(t, repairing(t, c, 4, "verify", "--repair-from", "3"), "in: definitions")
	plan := repairing(t, c, 5, "repair", "--dry-run", "--trust", "2") // node 3 has lost privileges
	require.Regexp(t, `^node \d, .*: to (create|change|drop)\n`, plan)
	for _, line := range []string{"node 3, index public.doubled: to create", "node 3, table own.scratch: to drop", "node 1, index public.another: to drop"} {
		require.Contains(t, plan, line)
	}
	require.NotContains(t, plan, "in place")
	mendsInPlace(t, c, "repair", "--trust", "2")
	var saved []string
	files, err := filepath.Glob(filepath.Join(dataDir(c.Node(3)), "replaced", "*"))
	require.NoError(t, err)
	for _, file := range files {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		saved = append(saved, string(text))
	}
	require.Contains(t, strings.Join(saved, ""), "\tprecious\n", "the row of the dropped table")
	require.Contains(t, saved, "1\t5\n", "the dropped column")
	runAsShop(t, c.Node(1), `INSERT INTO "a'B" VALUES (2); INSERT INTO lost VALUES (2); INSERT INTO kid VALUES (2); UPDATE lost SET v = 'y'`)
	requireOnAll(t, c, "kept 2 2", `SELECT concat_ws(' ', min(last), (SELECT count(*) FROM lost WHERE v = 'y'), (SELECT count(*) FROM kid)) FROM "a'B"`)

	bypassOn(t, c, 2, "CREATE TABLE wanted (id int PRIMARY KEY, of int REFERENCES lost); INSERT INTO wanted VALUES (1, 1); ALTER TABLE lost ADD n int NOT NULL DEFAULT 4; CREATE EXTENSION citext")
	require.NotContains(t, followHint(t, c, repairing(t, c, 5, "repair", "--dry-run")), "reinit")
	runAsShop(t, c.Node(1), "UPDATE lost SET n = n + 1")
	requireOnAll(t, c, "1 10", "SELECT concat(count(*), ' ', (SELECT sum(n) FROM lost)) FROM wanted")
}

func rolesAndTheDatabase(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, c.Node(1).Connect(), "COMMENT ON ROLE reader IS 'reads'; ALTER DEFAULT PRIVILEGES FOR ROLE shop REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC")
	database := c.Node(2).Psql("SELECT quote_ident(current_database())")
	bypassOn(t, c, 2, `COMMENT ON ROLE shop IS 'stray'; COMMENT ON ROLE reader IS NULL; COMMENT ON ROLE postgres IS 'mtmd'; GRANT SET ON PARAMETER log_statement TO shop;
		ALTER DATABASE `+database+` SET search_path = public, "a b"; ALTER DATABASE `+database+` CONNECTION LIMIT 90; COMMENT ON DATABASE `+database+` IS 'it''s';
		GRANT CREATE ON DATABASE `+database+` TO shop; GRANT CREATE ON SCHEMA public TO reader;
		ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON TABLES TO reader WITH GRANT OPTION; ALTER DEFAULT PRIVILEGES FOR ROLE shop GRANT EXECUTE ON FUNCTIONS TO PUBLIC`)
	mendsInPlace(t, c, "repair")
	bypassOn(t, c, 2, "ALTER ROLE postgres CONNECTION LIMIT 99")
	require.Contains(t, repairing(t, c, 5, "repair", "--trust", "1"), "mtmd's role keeps its attributes")
	bypassOn(t, c, 2, "ALTER ROLE postgres CONNECTION LIMIT -1")
	mendsInPlace(t, c, "repair")
	requireOnAll(t, c, "reads", "SELECT string_agg(description, ' ') FROM pg_shdescription WHERE classoid = 'pg_authid'::regclass")
}

func rowsAndDefinitionsNeedEachOther(t *testing.T, c *testcluster.Cluster) {
	runAsShop(t, c.Node(1), "CREATE TABLE codes (id int PRIMARY KEY, code int CONSTRAINT once UNIQUE); INSERT INTO codes VALUES (1, 1), (2, -2)")
	bypassOn(t, c, 2, "ALTER TABLE codes DROP CONSTRAINT once; INSERT INTO codes VALUES (3, 1)")
	bypassOn(t, c, 3, "DELETE FROM codes WHERE id = 2; ALTER TABLE codes ADD CHECK (code > 0)")
	require.NotContains(t, mendsInPlace(t, c, "repair"), "not repaired")
	bypassOn(t, c, 1, "ALTER TABLE codes DROP CONSTRAINT codes_pkey; DELETE FROM codes WHERE id = 2")
	require.NotContains(t, mendsInPlace(t, c, "repair"), "not repaired")
	runAsShop(t, c.Node(1), "UPDATE codes SET code = code * 5")
	requireOnAll(t, c, "-5", "SELECT sum(code)::text FROM codes")
}

// Node 2 applies a row while it lacks the trigger, and so caches that it has none to turn off.
func applyKnowsWhatWasMended(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, c.Node(1).Connect(), `CREATE TABLE counted (id int PRIMARY KEY, times int NOT NULL DEFAULT 0);
		CREATE FUNCTION count_up() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.times = NEW.times + 1; RETURN NEW; END';
		CREATE TRIGGER counting BEFORE INSERT ON counted FOR EACH ROW EXECUTE FUNCTION count_up(); ALTER TABLE counted ENABLE ALWAYS TRIGGER counting`)
	bypassOn(t, c, 2, "DROP TRIGGER counting ON counted")
	execSQL(t, c.Node(1).Connect(), "INSERT INTO counted VALUES (1)")
	mendsInPlace(t, c, "repair")
	execSQL(t, c.Node(1).Connect(), "INSERT INTO counted VALUES (2)")
	requireOnAll(t, c, "1 1", "SELECT string_agg(times::text, ' ' ORDER BY id) FROM counted")
}

func aLargeIndexIsMissing(t *testing.T, c *testcluster.Cluster) {
	runAsShop(t, c.Node(1), `CREATE TABLE large (id int, v char(1000)) WITH (fillfactor = 10); INSERT INTO large SELECT g, 'v' FROM generate_series(1, 2200) g;
		CREATE INDEX by_large ON large (id); COMMENT ON INDEX by_large IS 'large'`)
	bypassOn(t, c, 2, "DROP INDEX by_large")
	require.Contains(t, mendsInPlace(t, c, "repair"), "node 2, index public.by_large: created")
	runAsShop(t, c.Node(1), "DROP TABLE large")
}

func onlyWhatACopyCuresIsCopied(t *testing.T, c *testcluster.Cluster) {
	direct := c.Node(2).ConnectPg()
	execAll(t, direct, "ALTER SYSTEM SET default_transaction_isolation = 'repeatable read'", "SELECT pg_reload_conf()")
	awaitRows(t, c, direct, "SELECT reset_val FROM pg_settings WHERE name = 'default_transaction_isolation'", "repeatable read")
	out := repairing(t, c, 5, "repair")
	require.Contains(t, out, "mtmctl config set default_transaction_isolation=")
	require.NotContains(t, out, "has a fresh copy")
	execAll(t, direct, "ALTER SYSTEM RESET default_transaction_isolation", "SELECT pg_reload_conf()")
	require.NoError(t, direct.Close(t.Context()))

	bypassOn(t, c, 2, "CREATE UNLOGGED TABLE mine AS SELECT 1 AS id")
	require.Contains(t, repairing(t, c, 4, "repair"), "--discard-local-data")
	require.Equal(t, "1", c.Node(2).Psql("TABLE mine"))
	bypassOn(t, c, 2, `DROP TABLE mine; ALTER TABLE "a'B" DROP w CASCADE; CREATE INDEX stray ON t (note)`)
	out = repairing(t, c, 0, "repair")
	require.Contains(t, out, "no safe statement changes its place")
	require.Contains(t, out, "node 2 has a fresh copy")
}
