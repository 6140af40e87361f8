package scenario

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

func TestGatewayWithSchemaAndPeers(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	db := c.Node(1).Connect()
	execAll(t, db, "CREATE TABLE job (id serial PRIMARY KEY)",
		"CREATE FUNCTION enqueue() RETURNS void LANGUAGE plpgsql AS 'BEGIN INSERT INTO job DEFAULT VALUES; NOTIFY jobs; END'")

	t.Run("a function that another node made notifies", func(t *testing.T) {
		execAll(t, c.Node(2).Connect(), "BEGIN", "SELECT enqueue()", "COMMIT")
		require.Equal(t, 1, one[int](t, c.Node(3).Connect(), "SELECT count(*) FROM job"))
	})

	t.Run("the database's read-only default is not the guard", func(t *testing.T) {
		alter := "ALTER DATABASE " + one[string](t, db, "SELECT quote_ident(current_database())")
		for _, step := range []struct{ sql, want string }{
			{alter + " SET default_transaction_read_only = on", "25006"},
			{"BEGIN; " + alter + " RESET ALL; ROLLBACK", "25006"},
			{"ALTER DATABASE template1 RESET default_transaction_read_only", "25006"},
			{alter + " SET default_transaction_read_only = off", ""},
			{"BEGIN; " + alter + " SET default_transaction_read_only TO true; COMMIT", "25006"},
			{alter + " RESET ALL", ""},
			{alter + " RESET TABLESPACE", ""},
			{"BEGIN; " + alter + " RESET TABLESPACE; COMMIT", ""},
			{"DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET default_transaction_read_only = on', current_database()); END $$", "25006"},
			{"DO $$ BEGIN EXECUTE concat('" + alter + " SET default_transaction', '_read_only = off'); END $$", ""},
			{alter + " SET default_transaction_read_only = on", "25006"},
		} {
			execAll(t, db, step.sql)
			_, err := c.Node(1).Connect().Exec(t.Context(), "DELETE FROM job")
			require.Equal(t, step.want, sqlState(err), step.sql)
			require.Equal(t, "default_transaction_read_only=on", one[string](t, c.Node(1).ConnectPg(), `SELECT c FROM pg_db_role_setting, unnest(setconfig) c
				WHERE setrole = 0 AND setdatabase = (SELECT oid FROM pg_database WHERE datname = current_database()) AND c LIKE '%read_only%'`), step.sql)
		}
	})
}
