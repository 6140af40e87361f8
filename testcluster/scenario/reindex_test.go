package scenario

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

func reindexWithSettings(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	execAll(t, db, "SET TimeZone = 'Pacific/Kiritimati'", "SET app.suffix = '!'",
		`CREATE FUNCTION local_hour(t timestamptz) RETURNS text LANGUAGE plpgsql IMMUTABLE
			AS $$BEGIN RETURN concat(extract(hour FROM t), current_setting('app.suffix', true)); END$$`,
		"CREATE TABLE rebuilt (at timestamptz)", "INSERT INTO rebuilt VALUES ('2020-01-01 03:00')", "CREATE INDEX ON rebuilt (local_hour(at))",
		"REINDEX TABLE CONCURRENTLY rebuilt")
	for _, n := range c.Nodes() {
		reader := n.Connect()
		execSQL(t, reader, "SET enable_seqscan = off")
		require.Equal(t, 1, one[int](t, reader, "SELECT count(*) FROM rebuilt WHERE local_hour(at) = '3!'"), "node %d", n.ID)
	}
	execSQL(t, db, "DROP TABLE rebuilt")
}
