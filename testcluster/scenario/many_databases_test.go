package scenario

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"mtm/internal/pg/pgpool"
	"mtm/internal/testutil/testsize"
	"mtm/testcluster"
)

const (
	decodingSeats   = 8 // of the nodes of TestManyDatabases
	manyConnections = 150
)

// TestManyDatabases: more of them commit than a node has seats to decode them.
func TestManyDatabases(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	count := testsize.Of(12, 50)
	c := testcluster.Start(t, testcluster.Options{Nodes: 2, NoProxy: true, AllDatabases: true, Settings: []string{
		fmt.Sprint("max_wal_senders=", decodingSeats+4), fmt.Sprint("max_connections=", manyConnections), "autovacuum=off",
	}})
	home := c.Node(1).Connect()
	execSQL(t, home, "CREATE DATABASE d0")
	execVisiting(t, c.In("d0").Node(1), "CREATE TABLE t (id serial PRIMARY KEY)")
	for i := 1; i < count; i++ {
		execSQL(t, home, fmt.Sprintf("CREATE DATABASE d%d TEMPLATE d0 STRATEGY file_copy", i))
	}
	t.Run("in turn they keep their sessions", func(t *testing.T) { databasesKeepTheirSessions(t, c) })
	t.Run("a sequence of mode block is found", func(t *testing.T) { blocksAreDrawnElsewhere(t, c.In("d1")) })
	t.Run("idle sessions give way to a command", func(t *testing.T) {
		for _, n := range c.Nodes() {
			execAll(t, n.ConnectPg(), "SET default_transaction_read_only = off", "CREATE DATABASE local_copy TEMPLATE d2", "DROP DATABASE local_copy")
		}
	})
	t.Run("idle sessions keep within a connection limit", func(t *testing.T) {
		execSQL(t, home, "ALTER DATABASE d3 CONNECTION LIMIT 4")
		awaitNoSession(t, c, "d3")
		execSQL(t, home, "ALTER DATABASE d3 CONNECTION LIMIT -1")
	})
	t.Run("idle sessions that are lost are noticed", func(t *testing.T) { lostSessionsAreNoticed(t, c) })
	t.Run("all at once", func(t *testing.T) {
		var writers errgroup.Group
		writers.SetLimit(12)
		for i := range count {
			writers.Go(func() error { return insertThrice(t.Context(), c.In(fmt.Sprint("d", i)).Node(1)) })
		}
		require.NoError(t, writers.Wait())
		requireNonePrepared(t, c) // a new direct connection does not wait for a commit that its node has only pledged (docs/sessions.md)
		for i := range count {
			db := c.In(fmt.Sprint("d", i)).Node(2).ConnectPg()
			require.Equal(t, 3, one[int](t, db, "SELECT count(*) FROM t WHERE id > 0"))
			require.NoError(t, db.Close(t.Context()))
		}
	})
	t.Run("idle sessions give way to clients", func(t *testing.T) { idleSessionsGiveWay(t, c) })
}

// databasesKeepTheirSessions: each commit comes from a new login, as a web page's does.
func databasesKeepTheirSessions(t *testing.T, c *testcluster.Cluster) {
	servers := []*pgx.Conn{c.Node(1).ConnectPg(), c.Node(2).ConnectPg()}
	round := func(n int) (sessions [][]string) {
		for i := range decodingSeats {
			execVisiting(t, c.In(fmt.Sprint("d", i)).Node(1), fmt.Sprintf("INSERT INTO t VALUES (-%d)", n))
		}
		for _, db := range servers {
			sessions = append(sessions, one[[]string](t, db, `SELECT ARRAY(SELECT datname || ' ' || application_name || ' ' || min(backend_start)
				FROM pg_stat_activity WHERE datname ~ '^d' AND application_name = ANY (CASE current_setting('cluster_name')
					WHEN 'mtm-node1' THEN '{mtm_capture, mtm_finish, mtm_status}'::text[] ELSE '{mtm_apply, mtm_finish}' END) GROUP BY datname, application_name)`))
		}
		return sessions
	}
	first, second := round(1), round(2)
	require.GreaterOrEqual(t, len(first[0]), 3*decodingSeats)
	require.GreaterOrEqual(t, len(first[1]), 2*decodingSeats)
	require.Subset(t, second[0], first[0])
	require.Subset(t, second[1], first[1])
	require.Zero(t, one[int](t, servers[0], "SELECT count(*) FROM pg_stat_activity WHERE datname ~ '^d' AND application_name IN ('mtm_notify', 'mtm_numbers')"))
}

func awaitNoSession(t *testing.T, c *testcluster.Cluster, database string) {
	server := c.Node(1).ConnectPg()
	await(t, c, "the end of the sessions in "+database, func() error {
		if n := one[int](t, server, "SELECT count(*) FROM pg_stat_activity WHERE datname = $1", database); n > 0 {
			return fmt.Errorf("%d are left", n)
		}
		return nil
	})
}

// lostSessionsAreNoticed: a finisher logs in again before a commit relies on it, and decoding that cannot start again lets the slot move on.
func lostSessionsAreNoticed(t *testing.T, c *testcluster.Cluster) {
	server := c.Node(1).ConnectPg()
	execAll(t, server, "SET default_transaction_read_only = off", "ALTER DATABASE d5 ALLOW_CONNECTIONS false")
	require.GreaterOrEqual(t, one[int](t, server, `SELECT count(pg_terminate_backend(pid, 5000)) FROM pg_stat_activity
		WHERE (datname, application_name) IN (('d4', 'mtm_finish'), ('d5', 'mtm_capture'))`), 2)
	execVisiting(t, c.In("d6").Node(1), "INSERT INTO t VALUES (-3)")
	now := one[string](t, server, "SELECT pg_current_wal_lsn()::text")
	await(t, c, "a new finisher, and a slot that moves", func() error {
		if !one[bool](t, server, `SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = 'd4' AND application_name = 'mtm_finish')
			AND EXISTS (SELECT FROM pg_replication_slots WHERE NOT temporary AND confirmed_flush_lsn >= $1::text::pg_lsn)`, now) {
			return errors.New("not yet")
		}
		return nil
	})
	execSQL(t, server, "ALTER DATABASE d5 ALLOW_CONNECTIONS true")
}

// blocksAreDrawnElsewhere: node 2 draws its block before anybody asks for one, although it had no session for that.
func blocksAreDrawnElsewhere(t *testing.T, c *testcluster.Cluster) {
	visitor := c.Node(2).Connect()
	defer func() { require.NoError(t, visitor.Close(t.Context())) }()
	execVisiting(t, c.Node(1), "SET mtm.sequence_mode = block; CREATE SEQUENCE tickets")
	server := c.Node(2).ConnectPg()
	defer func() { require.NoError(t, server.Close(t.Context())) }()
	await(t, c, "a block for node 2", func() error {
		if start := one[int](t, server, "SELECT seqmin FROM pg_sequence WHERE seqrelid = 'tickets'::regclass"); start <= 32 {
			return fmt.Errorf("it starts at %d", start)
		}
		return nil
	})
}

// idleSessionsGiveWay: the clients of a node get the connections of its idle databases, without a refusal first.
func idleSessionsGiveWay(t *testing.T, c *testcluster.Cluster) {
	server := c.Node(2).ConnectPg()
	execVisiting(t, c.Node(1), "CREATE ROLE crowd LOGIN")
	const sessions = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'"
	idle := one[int](t, server, sessions+" AND datname ~ '^d' AND application_name IN ('mtm_apply', 'mtm_finish')")
	require.GreaterOrEqual(t, idle, 2*decodingSeats)
	room := manyConnections - pgpool.KeptFree(manyConnections) - one[int](t, server, sessions)
	for range room + decodingSeats {
		db, err := logInAs(t.Context(), c.Node(2), "crowd", "crowd")
		require.NoError(t, err)
		t.Cleanup(func() { _ = db.Close(context.WithoutCancel(t.Context())) })
	}
	execVisiting(t, c.In("d0").Node(1), "DELETE FROM t")
}

// insertThrice tries again after an error that asks for that.
func insertThrice(ctx context.Context, n *testcluster.Node) error {
	ctx, cancel := context.WithTimeout(ctx, 2*patience)
	defer cancel()
	db, err := n.ConnectErr(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = db.Close(ctx) }()
	for done := 0; done < 3; {
		switch _, err := db.Exec(ctx, "INSERT INTO t DEFAULT VALUES"); {
		case err == nil:
			done++
		case sqlState(err) != "53400" && fateOf(err, false) != nowhere:
			return err
		}
	}
	return nil
}
