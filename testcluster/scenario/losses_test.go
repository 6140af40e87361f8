package scenario

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// TestALostConflictNamesItsTable loses conflicts in each way, in a database that is not the main one. Each transaction also writes a table of its
// own, which the other's error must not name.
func TestALostConflictNamesItsTable(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{AllDatabases: true})
	execAll(t, c.Node(1).Connect(), "CREATE ROLE clerk LOGIN", "CREATE DATABASE shop OWNER clerk")
	c = c.In("shop")
	execAll(t, connectAs(t, c.Node(1), "clerk", nil, nil),
		"CREATE TABLE of_winner (note text)", "CREATE TABLE of_loser (note text)",
		"CREATE TABLE orders (id int PRIMARY KEY, note text UNIQUE)", "INSERT INTO orders SELECT generate_series(1, 9)",
		"CREATE TABLE lines (id int REFERENCES orders)")
	execAll(t, c.Node(1).Connect(), "CREATE TABLE audits (id int PRIMARY KEY)", "GRANT ALL ON audits TO clerk")

	for _, tc := range []struct{ name, winner, loser, table string }{
		{"a row", "UPDATE orders SET note = 'secret 1' WHERE id = 1", "UPDATE orders SET note = 'secret 2' WHERE id = 1", "public.orders"},
		{"a unique key", "INSERT INTO orders VALUES (11, 'secret')", "INSERT INTO orders VALUES (12, 'secret')", "public.orders"},
		{"a superuser's table", "INSERT INTO audits VALUES (1)", "INSERT INTO audits VALUES (1)", "public.audits"},
		{"a foreign key", "INSERT INTO lines VALUES (2)", "DELETE FROM orders WHERE id = 2", "public.orders"},
	} {
		t.Run("an open transaction loses "+tc.name, func(t *testing.T) {
			winner, loser := beginBoth(t, c.For(t), tc.winner, tc.loser)
			require.Empty(t, stateOf(t, winner, "COMMIT"))
			requireLoss(t, c.For(t), loser, <-execLater(t, loser, "COMMIT"), "still_open", tc.table)
		})
	}
	t.Run("to long work", func(t *testing.T) {
		_, loser := beginBoth(t, c.For(t), "UPDATE orders SET note = 'secret 3' WHERE id = 3", "DELETE FROM orders WHERE id = 3")
		requireLoss(t, c.For(t), loser, <-execLater(t, loser, "COMMIT"), "long_work", "public.orders")
	})
	t.Run("while both commit", func(t *testing.T) { loseWhileBothCommit(t, c.For(t)) })
}

// beginBoth runs a statement in a transaction on node 1, and then another in a younger one on node 2. Neither waits for the other.
func beginBoth(t *testing.T, c *testcluster.Cluster, first, second string) (winner, loser *pgx.Conn) {
	settings := map[string]string{"mtm.turns": "off"}
	winner, loser = connectAs(t, c.Node(1), "clerk", settings, nil), connectAs(t, c.Node(2), "clerk", settings, nil)
	execAll(t, winner, "BEGIN", "INSERT INTO of_winner VALUES ('secret')", first, becomeLong) // only then it ranks by its start
	execAll(t, loser, "BEGIN", "INSERT INTO of_loser VALUES ('secret')", second)
	return winner, loser
}

// loseWhileBothCommit delays the messages, so that each transaction is prepared before its node hears of the other.
func loseWhileBothCommit(t *testing.T, c *testcluster.Cluster) {
	winner, loser := beginBoth(t, c, "UPDATE orders SET note = 'secret 4' WHERE id = 4", "DELETE FROM orders WHERE id = 4")
	for _, link := range []string{"1-2", "1-3", "2-3"} {
		c.Slow(link, 300*time.Millisecond, 0)
	}
	defer c.Heal()
	pg := c.Node(1).ConnectPg()
	won := execLater(t, winner, "COMMIT")
	await(t, c, "that the older one is prepared", func() error {
		if len(won) == 0 && !one[bool](t, pg, "SELECT EXISTS (SELECT FROM pg_prepared_xacts)") {
			return errors.New("it is not")
		}
		return nil
	})
	lost := <-execLater(t, loser, "COMMIT")
	require.NoError(t, <-won)
	reason := "younger"
	if strings.Contains(detailOf(lost), "is committing") {
		t.Log("the machine is so slow that the older one came first")
		reason = "still_open"
	}
	requireLoss(t, c, loser, lost, reason, "public.orders")
}

// requireLoss checks the error of a session on node 2 that has lost to node 1, and its one line in the log.
func requireLoss(t *testing.T, c *testcluster.Cluster, loser *pgx.Conn, err error, reason, table string) {
	t.Helper()
	var lost *pgconn.PgError
	require.ErrorAs(t, err, &lost)
	require.Equal(t, "40001", lost.Code)
	require.Equal(t, "could not commit on all nodes of the cluster: conflict with a concurrent transaction", lost.Message)
	require.Contains(t, lost.Detail, "The conflict is in table "+table+".")
	require.NotContains(t, lost.Detail, "of_winner")

	log, err := os.ReadFile(c.Node(2).Info().MtmdLog)
	require.NoError(t, err)
	require.NotContains(t, string(log), "secret")
	line := fmt.Sprintf("sqlstate=40001 database=shop role=clerk pid=%d table=%s loser_node=2 winner_node=1 reason=%s\n", loser.PgConn().PID(), table, reason)
	require.Equal(t, 1, strings.Count(string(log), line), "%s%s", line, tail(c.Node(2).Info().MtmdLog, 10))
}
