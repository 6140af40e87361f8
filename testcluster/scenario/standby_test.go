package scenario

import (
	"fmt"
	"regexp"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// followStandbyHint runs the statements that mtmctl status proposes for n.
func followStandbyHint(t *testing.T, c *testcluster.Cluster, n *testcluster.Node) {
	pattern := regexp.MustCompile(fmt.Sprintf(`\nnode %d: its commits wait .*\[standby_wait\]\n  hint: .* run (.*;) and then (.*;)\n`, n.ID))
	var hint []string
	await(t, c, "the hint", func() error { // it needs a statement that has waited for a second, so it pauses when one ends
		status := statusText(t, c)
		if hint = pattern.FindStringSubmatch(status); hint == nil {
			return fmt.Errorf("got %s", status)
		}
		return nil
	})
	execAll(t, n.ConnectPg(), hint[1:]...)
}

func TestAHangingStandbyIsNamed(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, MtmdSettings: []string{"rejoin_delay=250ms"}})
	db := c.Node(1).Connect()
	execAll(t, db, "CREATE TABLE visits (at timestamptz DEFAULT now())")
	awaitStandby := func(n *testcluster.Node, name string) {
		execAll(t, n.ConnectPg(), fmt.Sprintf("ALTER SYSTEM SET synchronous_standby_names = '%s'", name), "SELECT pg_reload_conf()")
	}

	spare, err := c.Dev().Spare(t.Context(), 3)
	require.NoError(t, err)
	require.NoError(t, spare.Start(t.Context()))
	pg := c.Node(3).ConnectPg()
	var name string
	var sender int
	await(t, c, "the standby", func() error {
		return pg.QueryRow(t.Context(), "SELECT application_name, pid FROM pg_stat_replication WHERE application_name ~ '^spare'").Scan(&name, &sender)
	})
	awaitStandby(c.Node(3), name)
	awaitRows(t, c, pg, "SELECT application_name FROM pg_stat_replication WHERE sync_state = 'sync'", name)
	freezeWhenIdle(t, c, pg, sender)
	await(t, c, "the exclusion", func() error {
		execSQL(t, db, "INSERT INTO visits DEFAULT VALUES")
		return checkMatches(t, c, fmt.Sprintf(`^MTM WARNING - 2 of 3 nodes serve; node 3: its commits wait for a synchronous standby .*"%s" \(streaming\)`, name))
	})
	require.NotRegexp(t, "disk|index build", statusText(t, c))
	followStandbyHint(t, c, c.Node(3))
	awaitCheck(t, c, "^MTM OK")
	require.NoError(t, syscall.Kill(sender, syscall.SIGCONT))
	require.NoError(t, spare.Stop(t.Context()))

	for _, n := range c.Nodes() {
		awaitStandby(n, "absent")
	}
	committed := make(chan error, 1)
	go func() {
		_, err := db.Exec(t.Context(), "INSERT INTO visits DEFAULT VALUES")
		committed <- err
	}()
	awaitCheck(t, c, `(?s)(none of them is connected \[standby_wait\].*){3}`)
	require.NotRegexp(t, "disk|index build", statusText(t, c))
	for _, n := range c.Nodes() {
		followStandbyHint(t, c, n)
	}
	require.NoError(t, <-committed)
	awaitCheck(t, c, "^MTM OK")
	awaitNewClient(t, c, c.Node(1))
	c.RequireEqual()
}
