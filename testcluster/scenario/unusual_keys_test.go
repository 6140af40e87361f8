package scenario

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// unusualForeignKeys proves that two nodes cannot together violate a foreign key that appliers do not check by themselves. Its parent's row lock
// is in the footprint.
func unusualForeignKeys(t *testing.T, c *testcluster.Cluster) {
	a, b := c.Node(1).Connect(), withoutTurns(t, c.Node(2).Connect())
	execAll(t, a, "CREATE ROLE unusual; CREATE SCHEMA unusual AUTHORIZATION unusual; SET ROLE unusual")
	execAll(t, b, "SET ROLE unusual")
	const (
		period = "CREATE TABLE p (id int4range, at int4range, PRIMARY KEY (id, at WITHOUT OVERLAPS)); " +
			"CREATE TABLE c (id int4range, at int4range, FOREIGN KEY (id, PERIOD at) REFERENCES p)"
		periods, spanning = "INSERT INTO p VALUES ('[1,2)', '[0,5)'), ('[1,2)', '[5,9)')", "INSERT INTO c VALUES ('[1,2)', '[3,7)')"
		ofChild           = "CREATE TABLE p (id int PRIMARY KEY); CREATE TABLE c (n int, id int GENERATED ALWAYS AS (n + 1) STORED REFERENCES p ON DELETE CASCADE)"
		ofParent          = "CREATE TABLE p (n int PRIMARY KEY, id int GENERATED ALWAYS AS (n + 1) STORED UNIQUE, m int); CREATE TABLE c (id int REFERENCES p (id))"
	)
	for i, key := range []struct{ tables, rows, child, parent string }{
		{ofChild, "INSERT INTO p VALUES (2)", "INSERT INTO c VALUES (1)", "DELETE FROM p"},
		{ofChild, "INSERT INTO p VALUES (1), (2); INSERT INTO c VALUES (0)", "UPDATE c SET n = 1", "UPDATE p SET id = 3 WHERE id = 2"},
		{ofParent, "INSERT INTO p VALUES (1)", "INSERT INTO c VALUES (2)", "UPDATE p SET n = 5"},
		{period, periods, spanning, "DELETE FROM p WHERE at = '[5,9)'"},
		{period, periods, spanning, "UPDATE p SET at = '[0,4)' WHERE at = '[0,5)'"},
	} {
		if key.tables == period && serverVersion(t, c.Node(1).URL()) < 180000 {
			continue
		}
		execAll(t, a, "DROP TABLE IF EXISTS c, p", key.tables)
		for _, childFirst := range []bool{true, false} {
			execAll(t, a, "DELETE FROM c; DELETE FROM p", key.rows, "BEGIN", key.child)
			execAll(t, b, "BEGIN", key.parent)
			first, second := a, b
			if !childFirst {
				first, second = b, a
			}
			got := []string{sqlState(<-inBackground(t, first, "COMMIT")), sqlState(<-inBackground(t, second, "COMMIT"))}
			require.ElementsMatch(t, []string{sqlState(nil), "40001"}, got, fmt.Sprint(i, " ", childFirst))
		}
	}
}
