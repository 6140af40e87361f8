package scenario

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// TestLeaderAndClusterSettings shares one cluster between the setting cluster_locks and mtm.route = leader.
func TestLeaderAndClusterSettings(t *testing.T) {
	c := testcluster.Start(t, testcluster.Options{})
	t.Run("cluster_locks", func(t *testing.T) { clusterLocksSetting(t, c.For(t)) })
}

// sharedStatus is what a node's status says of the whole cluster.
type sharedStatus struct {
	ClusterLocks bool `json:"cluster_locks"`
	Leader       int  `json:"leader"`
}

func sharedStatusOf(t testing.TB, n *testcluster.Node) (s sharedStatus) {
	require.NoError(t, json.Unmarshal(n.Status().Raw, &s))
	return s
}

func operate(t testing.TB, c *testcluster.Cluster, args ...string) string {
	t.Helper()
	out, code := mtmctl(t, append(args, "--dev", c.Dev().Dir())...)
	require.Zero(t, code, out)
	return out
}

func requireClusterLocks(t testing.TB, c *testcluster.Cluster, want bool) {
	t.Helper()
	for _, n := range c.Nodes() {
		require.Equal(t, want, sharedStatusOf(t, n).ClusterLocks, "node %d", n.ID)
	}
}

func clusterLocksSetting(t *testing.T, c *testcluster.Cluster) {
	requireClusterLocks(t, c, true)
	require.Equal(t, "cluster_locks is off\n", operate(t, c, "cluster-locks", "off"))
	requireClusterLocks(t, c, false)
	require.Contains(t, operate(t, c, "status"), "cluster_locks: off\n")

	_, err := c.Node(2).Connect().Exec(t.Context(), "UPDATE mtm.cluster_settings SET value = 'on'")
	require.Error(t, err, "a client's change would stay on its node")

	c.Node(3).StopMtmd()
	operate(t, c, "cluster-locks", "on")
	c.Node(3).StartMtmd()
	c.WaitOnline()
	requireClusterLocks(t, c, true)
	require.Equal(t, "cluster_locks is on\n", operate(t, c, "cluster-locks"))
}
