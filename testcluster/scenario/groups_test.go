package scenario

import (
	"context"
	"fmt"
	"regexp"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"mtm/testcluster"
)

// counter reads one of a node's metrics that has no labels.
func counter(t *testing.T, n *testcluster.Node, name string) float64 {
	match := regexp.MustCompile(`(?m)^` + name + ` (\S+)$`).FindStringSubmatch(metricsOf(t, n))
	require.NotNil(t, match, name)
	value, err := strconv.ParseFloat(match[1], 64)
	require.NoError(t, err)
	return value
}

// groupsCommit: the clients of node 1 commit in groups. One of them writes a table that node 2 has locked. Its transactions fail,
// and those that were in a group with them do not.
func groupsCommit(t *testing.T, c *testcluster.Cluster) {
	origin := c.Node(1)
	execAll(t, origin.Connect(), "CREATE TABLE grouped (client int, n int, PRIMARY KEY (client, n))", "CREATE TABLE refused (n int PRIMARY KEY)")
	grows := func(name string) func() error {
		before := counter(t, origin, name)
		return func() error {
			if counter(t, origin, name) < before+3 {
				return fmt.Errorf("%s is %v", name, counter(t, origin, name))
			}
			return nil
		}
	}
	grouped, oneTrip, apart := grows("mtm_groups_total"), grows("mtm_one_trip_transactions_total"), grows("mtm_ungrouped_transactions_total")

	ctx := context.Background()
	var stop atomic.Bool
	var clients errgroup.Group
	defer func() { stop.Store(true); _ = clients.Wait() }()
	gids := make([][]string, 8)
	for client := range gids {
		db := origin.Connect()
		clients.Go(func() error {
			for n := 0; !stop.Load(); n++ {
				var gid string
				if _, err := db.Exec(ctx, fmt.Sprintf("BEGIN; INSERT INTO grouped VALUES (%d, %d); COMMIT", client, n)); err != nil {
					return err
				}
				if err := db.QueryRow(ctx, "SELECT mtm.last_gid()").Scan(&gid); err != nil {
					return err
				}
				gids[client] = append(gids[client], gid)
			}
			return nil
		})
	}
	await(t, c, "groups", grouped)
	await(t, c, "commits in one round trip", oneTrip)

	holder := c.Node(2).ConnectPg()
	execAll(t, holder, "BEGIN", "LOCK TABLE refused")
	await(t, c, "that groups are taken apart", func() error {
		loser := origin.Connect()
		defer func() { _ = loser.Close(ctx) }()
		await(t, c, "groups after a conflict", grows("mtm_groups_total"))
		_, err := loser.Exec(ctx, "BEGIN; INSERT INTO refused VALUES (1); COMMIT")
		require.ErrorContains(t, err, "40001")
		return apart()
	})
	execSQL(t, holder, "ROLLBACK")
	stop.Store(true)
	require.NoError(t, clients.Wait())

	for _, n := range c.Nodes() {
		db := n.Connect()
		require.Zero(t, one[int](t, db, "SELECT count(*) FROM refused"))
		for client, own := range gids {
			require.Equal(t, len(own), one[int](t, db, "SELECT count(*) FROM grouped WHERE client = $1", client))
			for _, gid := range []string{own[len(own)/4], own[len(own)-1]} { // from the journal, and from memory
				require.Equal(t, "committed", one[string](t, db, "SELECT mtm.outcome($1)", gid), "%s on node %d", gid, n.ID)
			}
		}
	}
}
