package scenario

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/testcluster"
)

const (
	publishInserts = "ALTER PUBLICATION mtm SET (publish = 'insert')"
	publishAll     = "ALTER PUBLICATION mtm SET (publish = 'insert, update, delete, truncate')"
	countUp        = "UPDATE counter SET n = n + 1"
)

// TestCaptureIsRenewed loses node 1's capture in many ways, in the home database and in another alike.
func TestCaptureIsRenewed(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	home := testcluster.Start(t, testcluster.Options{NoProxy: true, AllDatabases: true})
	execSQL(t, home.Node(1).Connect(), "CREATE DATABASE shop")
	databases := []*testcluster.Cluster{home, home.In("shop")}
	for _, c := range databases {
		execVisiting(t, c.Node(1), "CREATE TABLE counter (n int PRIMARY KEY); INSERT INTO counter VALUES (0); CREATE TABLE filler (v text)")
	}
	for _, loss := range []struct {
		name string
		run  func(t *testing.T, c, other *testcluster.Cluster)
	}{
		{"undone before it is noticed", lossIsUndone}, {"again during the renewal", lossDuringRenewal},
		{"beside a user's prepared transaction", lossBesidePrepared}, {"while mtmd is down", lossWhileDown},
		{"beside a transaction that nobody waits for", lossBesideStray}, {"beside a read that takes a transaction ID", lossBesideLateWriter},
		{"beside a user's transaction that nobody announces", lossBesideStrayUser}, {"beside commits that need the audit", lossBesideAudits},
	} {
		for i, name := range []string{"home", "shop"} {
			t.Run(loss.name+"/"+name, func(t *testing.T) {
				c, other := databases[i].For(t), databases[1-i].For(t)
				loss.run(t, c, other)
				for _, in := range []*testcluster.Cluster{c, other} {
					countsEverywhere(t, in)
					in.RequireEqual()
				}
				requireNonePrepared(t, c)
			})
		}
	}
}

// countsEverywhere repeats an update on node 1 until it is acknowledged. All nodes must then have it, and none of the attempts before.
func countsEverywhere(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	const read = "SELECT n FROM counter"
	before := one[int](t, c.Node(2).Connect(), read)
	await(t, c, "an update", func() error {
		db, err := c.Node(1).ConnectErr(t.Context())
		if err != nil {
			return err
		}
		defer func() { _ = db.Close(t.Context()) }()
		return errOf(db.Exec(t.Context(), countUp))
	})
	c.WaitOnline()
	for _, n := range c.Nodes() {
		require.Equal(t, before+1, one[int](t, n.Connect(), read), "node %d", n.ID)
	}
}

// lossIsUndone has the publication intact again when the transaction commits, in each way in which one can.
func lossIsUndone(t *testing.T, c, _ *testcluster.Cluster) {
	n := c.Node(1)
	pg := writableDirectly(t, n)
	for _, end := range []string{
		"COMMIT", "NOTIFY somebody; COMMIT", "INSERT INTO filler SELECT repeat('x', 200) FROM generate_series(1, 3000); COMMIT", "PREPARE TRANSACTION 'cut'",
	} {
		db := n.Connect()
		execAll(t, db, "BEGIN", "INSERT INTO filler VALUES ('sent')")
		execSQL(t, pg, publishInserts)
		state := stateOf(t, db, countUp)
		execSQL(t, pg, publishAll)
		if state == "" {
			state = stateOf(t, db, end)
		}
		require.Contains(t, []string{mtm.CodeSerialization, mtm.CodeCannotConnect}, state, end)
		require.NoError(t, db.Close(t.Context()))
		countsEverywhere(t, c)
	}
}

func awaitSlotCreation(t *testing.T, c *testcluster.Cluster, pg *pgx.Conn) {
	t.Helper()
	await(t, c, "the creation of a slot", func() error {
		if !one[bool](t, pg, "SELECT EXISTS (SELECT FROM pg_replication_slots WHERE confirmed_flush_lsn IS NULL AND NOT temporary)") {
			return errors.New("it has not begun")
		}
		return nil
	})
}

func lossDuringRenewal(t *testing.T, c, other *testcluster.Cluster) {
	pg, blocker := writableDirectly(t, c.Node(1)), writableDirectly(t, c.Node(1))
	execAll(t, blocker, "BEGIN", "SELECT pg_current_xact_id()") // PostgreSQL makes no slot until this ends
	execSQL(t, pg, publishInserts)
	awaitSlotCreation(t, c, pg)
	execSQL(t, pg, publishInserts)
	execSQL(t, writableDirectly(t, other.Node(1)), publishInserts)
	execSQL(t, blocker, "COMMIT")
}

func lossBesidePrepared(t *testing.T, c, _ *testcluster.Cluster) {
	n := c.Node(1)
	execAll(t, n.Connect(), "BEGIN", "INSERT INTO filler VALUES ('prepared')", "PREPARE TRANSACTION 'x'")
	execSQL(t, writableDirectly(t, n), "DROP PUBLICATION mtm")
	n.WaitStatus("recovery")
	db := n.Connect()
	require.Equal(t, mtm.CodeCannotConnect, stateOf(t, db, countUp))
	execSQL(t, db, "COMMIT PREPARED 'x'")
	require.Equal(t, 1, one[int](t, c.Node(2).Connect(), "SELECT count(*) FROM filler WHERE v = 'prepared'"))
}

// lossWhileDown also has the node catch up.
func lossWhileDown(t *testing.T, c, other *testcluster.Cluster) {
	n := c.Node(1)
	n.StopMtmd()
	execSQL(t, writableDirectly(t, n), "DROP PUBLICATION mtm")
	execSQL(t, writableDirectly(t, other.Node(1)), publishInserts)
	execAll(t, c.Node(2).Connect(), countUp, "INSERT INTO filler SELECT repeat('x', 200) FROM generate_series(1, 10000)")
	n.StartMtmd()
}

// lossBesideStray has the new slot wait for a PREPARE that arrived late from an earlier incarnation, and that no slot will deliver.
func lossBesideStray(t *testing.T, c, _ *testcluster.Cluster) { prepareLate(t, c, mtm.GID.String) }

// lossBesideStrayUser is lossBesideStray for a client's PREPARE TRANSACTION.
func lossBesideStrayUser(t *testing.T, c, _ *testcluster.Cluster) {
	prepareLate(t, c, mtm.GID.UserName)
}

func prepareLate(t *testing.T, c *testcluster.Cluster, name func(mtm.GID) string) {
	t.Helper()
	n := c.Node(1)
	pg := writableDirectly(t, n)
	stray := name(mtm.GID{Origin: 1, Gen: n.Status().GenNum, Seq: 1 << 40})
	execAll(t, pg, "BEGIN", "INSERT INTO filler VALUES ('stray')")
	execSQL(t, writableDirectly(t, n), publishInserts)
	awaitSlotCreation(t, c, n.ConnectPg())
	execSQL(t, pg, fmt.Sprintf("PREPARE TRANSACTION '%s'", stray))
}

// lossBesideLateWriter has a client begin to write after the node has aborted all transactions once, and then stay idle.
func lossBesideLateWriter(t *testing.T, c, _ *testcluster.Cluster) {
	n := c.Node(1)
	blocker, db := writableDirectly(t, n), n.Connect()
	execAll(t, blocker, "BEGIN", "SELECT pg_current_xact_id()")
	execSQL(t, writableDirectly(t, n), publishInserts)
	require.Equal(t, mtm.CodeCannotConnect, stateOf(t, db, "SELECT pg_sleep(60)"))
	execAll(t, db, "BEGIN", "SELECT pg_current_xact_id()")
	pg := n.ConnectPg()
	const creator = "SELECT max(query_start) FROM pg_stat_activity WHERE query LIKE '%FROM pg_create_logical_replication_slot%' AND pid <> pg_backend_pid()"
	written := one[time.Time](t, pg, "SELECT now()")
	await(t, c, "an attempt that waits for the client", func() error {
		return pg.QueryRow(t.Context(), "SELECT WHERE ("+creator+") > $1", written).Scan()
	})
	execSQL(t, blocker, "COMMIT")
}

// lossBesideAudits has a transaction need capture for its commit, while the new slot waits for that transaction.
func lossBesideAudits(t *testing.T, c, _ *testcluster.Cluster) {
	n := c.Node(1)
	for _, work := range []string{"CREATE TEMPORARY TABLE report AS SELECT 1 AS n", "SELECT lo_from_bytea(0, 'x')"} {
		db, pg := n.Connect(), writableDirectly(t, n)
		execAll(t, db, "BEGIN", work)
		await(t, c, "the loss of the slots", func() error {
			return errOf(pg.Exec(t.Context(), "SELECT pg_terminate_backend(active_pid, 1000), CASE WHEN NOT temporary THEN pg_drop_replication_slot(slot_name) END FROM pg_replication_slots"))
		})
		var refusal *pgconn.PgError
		require.ErrorAs(t, errOf(db.Exec(t.Context(), "COMMIT")), &refusal)
		require.Contains(t, []string{mtm.CodeSerialization, mtm.CodeCannotConnect}, refusal.Code)
		require.Contains(t, refusal.Detail, "is being recreated", "the renewal must end the wait, and not a timeout")
		countsEverywhere(t, c)
	}
}
