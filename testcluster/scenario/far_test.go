package scenario

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// TestFullAndFarNodes shares one cluster between a node whose clients leak connections, and round trips of 300 ms.
func TestFullAndFarNodes(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{Settings: []string{"max_connections=60"}})
	execAll(t, c.Node(1).Connect(), "CREATE TABLE t (id int PRIMARY KEY)", "CREATE ROLE app LOGIN")
	t.Run("clients leave room", func(t *testing.T) { clientsLeaveRoom(t, c.For(t)) })

	c.Node(3).StopMtmd()
	for _, link := range []string{"1-2", "1-3", "2-3"} {
		c.Slow(link, 150*time.Millisecond, 0)
	}
	c.Node(3).StartMtmd()
	c.WaitOnline()
	execAll(t, c.Node(3).Connect(), "INSERT INTO t VALUES (3)")
	t.Run("readers wait", func(t *testing.T) { readersWait(t, c.For(t)) })
	deadlockHasOneVictim(t, c, []deadlockStep{
		{2, "SELECT pg_advisory_xact_lock(1)", "SELECT pg_advisory_xact_lock(2)"},
		{3, "SELECT pg_advisory_xact_lock(2)", "SELECT pg_advisory_xact_lock(1)"},
	})
}

func clientsLeaveRoom(t *testing.T, c *testcluster.Cluster) {
	conf, err := pgx.ParseConfig(c.Node(3).URL())
	require.NoError(t, err)
	fill := func(user string) error {
		for conf.User = user; ; {
			conn, err := pgx.ConnectConfig(t.Context(), conf)
			if err != nil {
				return err
			}
			t.Cleanup(func() { _ = conn.PgConn().Conn().Close() })
		}
	}
	superuser := conf.User
	for _, user := range []string{"app", superuser} {
		require.ErrorContains(t, fill(user), "sorry, too many clients already (SQLSTATE 53300)")
	}
	execAll(t, c.Node(1).Connect(), "INSERT INTO t VALUES (1)")
	conf.RuntimeParams["application_name"] = "mtm_admin"
	await(t, c, "an operator's login", func() error {
		conn, err := pgx.ConnectConfig(t.Context(), conf)
		if err == nil {
			err = conn.Close(t.Context())
		}
		return err
	})
}
