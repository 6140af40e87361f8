package logrep_test

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestUpdatesThatChangeNothing(t *testing.T) {
	setup := `CREATE TABLE first (id int GENERATED ALWAYS AS IDENTITY, v text);
		CREATE TABLE keyed (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, g int GENERATED ALWAYS AS (id) STORED); CREATE TABLE bare ();
		ALTER TABLE first REPLICA IDENTITY FULL; ALTER TABLE bare REPLICA IDENTITY FULL`
	bothWays(t, []string{setup}, func(t *testing.T, p *pair, commit func(...string)) {
		commit("INSERT INTO first (v) VALUES ('a')", "INSERT INTO keyed DEFAULT VALUES", "INSERT INTO bare SELECT FROM generate_series(1, 20)")
		commit("UPDATE first SET v = 'a'", "UPDATE keyed SET g = DEFAULT", "DELETE FROM bare WHERE ctid > '(0,3)'")
		require.Equal(t, 5, p.Same("first", "keyed", "bare"))
	})
}

// A client that waits for the row must find its new version, which it would not after a DELETE and an INSERT.
func TestAnIdentityOutsideTheKey(t *testing.T) {
	setup := `CREATE TABLE t (k int PRIMARY KEY, n int GENERATED ALWAYS AS IDENTITY, v int); INSERT INTO t (k) SELECT generate_series(1, 20)`
	bothWays(t, []string{setup}, func(t *testing.T, p *pair, commit func(...string)) {
		commit("UPDATE t SET v = 1", "UPDATE t SET n = DEFAULT WHERE k > 10", "UPDATE t SET k = -k WHERE k = 1")
		p.B.Exec(`CREATE SEQUENCE deleted; CREATE FUNCTION count_it() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM nextval('public.deleted'); RETURN NULL; END $$;
			CREATE TRIGGER count_it AFTER DELETE ON t FOR EACH ROW EXECUTE FUNCTION count_it(); ALTER TABLE t ENABLE REPLICA TRIGGER count_it;
			UPDATE pg_trigger SET tgisinternal = true WHERE tgname = 'count_it'`)
		commit("UPDATE t SET v = 2", "UPDATE t SET k = -k WHERE k = 2")
		require.Equal(t, 20, p.Same("t"))
		require.Equal(t, []string{"|f"}, p.B.Rows("SELECT is_called FROM deleted"))
	})
}
