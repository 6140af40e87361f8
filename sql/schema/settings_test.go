package schema

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
)

func TestClusterLocksAreOnInANewClusterAndOffAfterAnUpgrade(t *testing.T) {
	testsize.Long(t)
	ctx, conn := testContext(t), newNode(t, 2)
	read := func() Settings {
		s, err := ReadSettings(ctx, conn)
		require.NoError(t, err)
		return s
	}
	require.True(t, read().ClusterLocks())
	require.EqualValues(t, 1, read().Leader())

	mustExec(t, conn, `UPDATE mtm.version SET functions = 'earlier'`)
	require.NoError(t, Upgrade(ctx, conn))
	require.True(t, read().ClusterLocks(), "a later upgrade keeps it")

	mustExec(t, conn, `DROP FUNCTION mtm.apply_setting, mtm.change_setting; DROP TABLE mtm.cluster_settings; UPDATE mtm.version SET version = 4`)
	require.Nil(t, read())
	require.NoError(t, Upgrade(ctx, conn))
	require.Equal(t, Settings{}, read())
	require.False(t, read().ClusterLocks())

	change := func(seen Settings, value string) (changed bool) {
		require.NoError(t, inTx(ctx, conn, func(tx pgx.Tx) (err error) {
			changed, err = ChangeSetting(ctx, tx, seen, SettingLeader, value)
			return err
		}))
		return changed
	}
	require.True(t, change(nil, "2"))
	require.False(t, change(nil, "3"), "another change came first")
	require.False(t, change(Settings{SettingLeader: "1"}, "3"))
	require.True(t, change(read(), "3"))
	require.EqualValues(t, 3, read().Leader())
}
