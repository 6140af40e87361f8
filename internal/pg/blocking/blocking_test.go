package blocking_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/pg/blocking"
	"mtm/testcluster"
)

func TestOnlyARefusedLockIsTriedAgain(t *testing.T) {
	node := testcluster.Start(t, testcluster.Options{Nodes: 1, PostgresOnly: true}).Node(1)
	user, repair := node.ConnectPg().PgConn(), node.ConnectPg().PgConn()
	require.NoError(t, user.Exec(t.Context(), "CREATE TABLE t ()").Close())
	require.NoError(t, user.Exec(t.Context(), "BEGIN; LOCK t").Close())
	attempts := 0
	require.NoError(t, blocking.Try(t.Context(), repair, func() error {
		if attempts++; attempts == 2 {
			require.NoError(t, user.Exec(t.Context(), "COMMIT").Close())
		}
		return repair.Exec(t.Context(), "BEGIN; LOCK t NOWAIT").Close()
	}))
	require.Equal(t, 2, attempts)

	err := blocking.Try(t.Context(), repair, func() error { return repair.Exec(t.Context(), "LOCK missing").Close() })
	require.ErrorContains(t, err, "42P01")
}
