package scenario

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// trapsAtCommit: code that PostgreSQL runs during COMMIT loses no write to an error handler.
func trapsAtCommit(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	execAll(t, db, "CREATE ROLE trapper", "CREATE SCHEMA trapper AUTHORIZATION trapper", "SET ROLE trapper", "CREATE TABLE kept (id int PRIMARY KEY)",
		`CREATE FUNCTION keep(x int) RETURNS int LANGUAGE plpgsql AS
			'BEGIN INSERT INTO kept VALUES (x); RETURN 1; EXCEPTION WHEN OTHERS THEN RETURN 0; END'`,
		`CREATE FUNCTION countdown() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			IF NEW.n > 0 THEN SET CONSTRAINTS ALL DEFERRED; INSERT INTO rounds VALUES (NEW.n - 1); ELSIF NEW.n = 0 THEN PERFORM keep(1); END IF;
			RETURN NULL; END $$`,
		"CREATE FUNCTION make_view() RETURNS void LANGUAGE plpgsql AS 'BEGIN CREATE TEMP VIEW hidden AS SELECT keep(2); END'",
		"CREATE TEMP TABLE rounds (n int)",
		"CREATE CONSTRAINT TRIGGER again AFTER INSERT ON rounds DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION countdown()")

	execAll(t, db, "BEGIN", "INSERT INTO rounds VALUES (-1)", "COMMIT") // on this node alone
	execAll(t, db, "BEGIN", "INSERT INTO rounds VALUES (3)", "COMMIT")

	for _, first := range []string{"SELECT 1", "INSERT INTO kept VALUES (3)"} {
		execAll(t, db, "BEGIN", first, "SELECT make_view()", "DECLARE c CURSOR WITH HOLD FOR TABLE hidden")
		_, err := db.Exec(t.Context(), "COMMIT")
		require.ErrorContains(t, err, "the query of a cursor WITH HOLD may run", first)
	}
	execAll(t, db, "BEGIN", "CREATE TABLE fresh (id serial PRIMARY KEY)", "DECLARE c CURSOR WITH HOLD FOR TABLE fresh", "COMMIT", "CLOSE c")

	for _, n := range c.Nodes() {
		require.Equal(t, "{1}", one[string](t, n.Connect(), "SELECT array_agg(id)::text FROM trapper.kept"), "node %d", n.ID)
	}
	execAll(t, db, "DISCARD ALL", "DROP SCHEMA trapper CASCADE", "DROP ROLE trapper")
}
