package scenario

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// withLibrary is run by an ordinary role whose session has loaded pg_trgm.
var withLibrary = []string{
	"CREATE FUNCTION alike() RETURNS int SET pg_trgm.similarity_threshold = 0.1 SET work_mem = 99 RETURN 1",
	`ALTER FUNCTION alike SET "pg_trgm.word_similarity_threshold" TO '0.2' RESET pg_trgm.similarity_threshold`,
	"SET pg_trgm.similarity_threshold = 0.4", "CREATE PROCEDURE near() SET pg_trgm.similarity_threshold FROM CURRENT BEGIN ATOMIC END",
	"ALTER ROLE CURRENT_USER SET pg_trgm.word_similarity_threshold = 0.5", "ALTER ROLE searcher RESET ALL",
	"ALTER ROLE searcher IN DATABASE postgres SET pg_trgm.similarity_threshold FROM CURRENT",
	"DO $$ BEGIN ALTER ROLE searcher SET pg_trgm.strict_word_similarity_threshold = 0.6; END $$",
}

const changedRoles = `CREATE ROLE blue LOGIN PASSWORD 'md5a3556571e93b0d20722ba62be61e8c2d'; CREATE ROLE green;
	CREATE ROLE keeper; CREATE SCHEMA kept AUTHORIZATION keeper;
	CREATE FUNCTION rotate() RETURNS void LANGUAGE plpgsql AS $$ BEGIN
		ALTER ROLE blue RENAME TO spare; ALTER ROLE green RENAME TO blue; ALTER ROLE spare RENAME TO green;
		ALTER ROLE green PASSWORD 'md5a3556571e93b0d20722ba62be61e8c2d';
		CREATE ROLE heir CREATEDB; REASSIGN OWNED BY keeper TO heir; DROP ROLE keeper; ALTER ROLE heir RENAME TO keeper; END $$`

// TestWhatCommitsIsReplayed has node 2 replay each statement at once, and node 3 when it returns, in sessions that have loaded no library.
func TestWhatCommitsIsReplayed(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, QuickRejoin: true})
	admin := c.Node(1).Connect()
	execAll(t, admin, "CREATE EXTENSION pg_trgm", "CREATE ROLE searcher LOGIN", "GRANT CREATE ON SCHEMA public TO searcher", changedRoles)
	c.Node(2).StopMtmd()
	c.Node(2).StartMtmd()
	whole(t, c)
	c.Node(3).StopMtmd()
	awaitWithout(c.Node(1), c.Node(3))

	searcher := connectAs(t, c.Node(1), "searcher", nil, nil)
	execAll(t, searcher, "SELECT similarity('a', 'b')")
	execAll(t, searcher, withLibrary...)
	execAll(t, admin, "SELECT rotate()")

	c.Node(3).StartMtmd()
	whole(t, c)
	requireOnAll(t, c, "{work_mem=99,pg_trgm.word_similarity_threshold=0.2} {pg_trgm.similarity_threshold=0.4}",
		"SELECT string_agg(proconfig::text, ' ' ORDER BY proname) FROM pg_proc WHERE proname IN ('alike', 'near')")
	requireOnAll(t, c, "{pg_trgm.strict_word_similarity_threshold=0.6} {pg_trgm.similarity_threshold=0.4}",
		"SELECT string_agg(setconfig::text, ' ' ORDER BY setdatabase) FROM pg_db_role_setting WHERE setrole = 'searcher'::regrole")
	requireOnAll(t, c, "blue f f, green f t, keeper t f", `SELECT string_agg(concat_ws(' ', rolname, rolcreatedb, rolpassword IS NOT NULL), ', ' ORDER BY rolname)
		FROM pg_authid WHERE rolname !~ '^(pg_|mtm|postgres|searcher)'`)
	requireOnAll(t, c, "keeper", "SELECT nspowner::regrole::text FROM pg_namespace WHERE nspname = 'kept'")
	requireVerified(t, c)
}

// TestNoPathOfADatabaseStopsReplication sets what keeps a session from loading pgoutput, and then from starting at all.
func TestNoPathOfADatabaseStopsReplication(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{Nodes: 2, NoProxy: true, QuickRejoin: true})
	execAll(t, c.Node(1).Connect(), "CREATE TABLE t (id int PRIMARY KEY)", `DO $$ BEGIN
		IF current_setting('output_plugin_libraries', true) IS NOT NULL THEN ALTER DATABASE postgres SET output_plugin_libraries = test_decoding; END IF;
		ALTER DATABASE postgres SET dynamic_library_path = '/nowhere'; ALTER DATABASE postgres SET session_preload_libraries = missing; END $$`)
	for _, n := range c.Nodes() {
		n.StopMtmd()
	}
	for _, n := range c.Nodes() {
		n.StartMtmd()
	}
	c.WaitOnline()
	db := connectAs(t, c.Node(2), "postgres", map[string]string{"session_preload_libraries": "", "dynamic_library_path": "$libdir"}, nil)
	execAll(t, db, "INSERT INTO t VALUES (1)", "ALTER DATABASE postgres RESET ALL")
	require.Equal(t, 1, one[int](t, c.Node(1).Connect(), "SELECT count(*) FROM t"))
}

// TestACallersTextNeedNotFitTheClientsEncoding has nested statements that tell the gateway something, in notices whose context has a euro sign.
func TestACallersTextNeedNotFitTheClientsEncoding(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{Nodes: 2, NoProxy: true})
	execAll(t, c.Node(1).Connect(), "CREATE ROLE clerk LOGIN", "CREATE SCHEMA AUTHORIZATION clerk")
	execAll(t, clerk(t, c, 1), `CREATE FUNCTION new_year() RETURNS void LANGUAGE plpgsql AS $$ BEGIN
			CREATE TABLE invoices (currency text DEFAULT '€'); PERFORM mtm.last_gid(), '€'; PERFORM mtm.pg_advisory_xact_lock(1), '€'; END $$`,
		"CREATE PROCEDURE book(what text) LANGUAGE plpgsql AS $$ BEGIN INSERT INTO invoices VALUES (what); COMMIT; END $$",
		"CREATE PROCEDURE book_all() LANGUAGE plpgsql AS $$ BEGIN CALL book('€'); END $$")
	latin := clerk(t, c, 2)
	execAll(t, latin, "SET client_encoding = LATIN1", "SELECT new_year()", "CALL book_all()")
	require.Equal(t, "LATIN1", latin.PgConn().ParameterStatus("client_encoding"))
	require.Equal(t, "€", one[string](t, clerk(t, c, 1), "TABLE invoices"))
}
