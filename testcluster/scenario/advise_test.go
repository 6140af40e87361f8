package scenario

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// adviseOnANode: a sequence that steps already is not counted as stepping twice, the end of a block is not its bound, and mtm's objects do not show.
func adviseOnANode(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	execAll(t, db, "CREATE TABLE advised (id smallserial PRIMARY KEY)", "SELECT setval('advised_id_seq', 31970)",
		"SET mtm.sequence_mode = block", "CREATE TABLE advised_blocks (id serial PRIMARY KEY)")
	for _, url := range []string{c.Node(1).URL(), c.Node(2).PgURL()} {
		out, code := mtmctl(t, "advise", "--url", url, "--output", "json")
		require.Zero(t, code, out)
		require.Regexp(t, `advised_id_seq with at most (48|49|50) ids left`, out)
		require.NotRegexp(t, `advised_blocks|"[a-z ]+ (\\"[!~])?mtm[._]|reserved-name|background-worker|sequences-hidden`, out)
	}
	execSQL(t, db, "DROP TABLE advised, advised_blocks")
}
