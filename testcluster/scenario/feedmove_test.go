package scenario

import (
	"context"
	"fmt"
	"os/exec"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// feedLab is a cluster, and what an operator does with its feeds.
type feedLab struct {
	t *testing.T
	c *testcluster.Cluster
}

func (l feedLab) ctl(code int, args ...string) string {
	l.t.Helper()
	out, got := mtmctl(l.t, append(args, "--dev", l.c.Dev().Dir())...)
	require.Equal(l.t, code, got, out)
	return out
}

// shows waits for a command of mtmctl to print something.
func (l feedLab) shows(command, pattern string) {
	l.t.Helper()
	await(l.t, l.c, pattern, func() error {
		if out, _ := mtmctl(l.t, command, "--dev", l.c.Dev().Dir()); !regexp.MustCompile(pattern).MatchString(out) {
			return fmt.Errorf("mtmctl %s says %s", command, out)
		}
		return nil
	})
}

// receive runs pg_recvlogical on the slot "tool", and returns what it prints, errors included.
func (l feedLab) receive(url string, args ...string) string {
	ctx, cancel := context.WithTimeout(l.t.Context(), patience)
	defer cancel()
	args = append([]string{"-d", url, "--slot=tool", "--no-loop", "--file=-"}, args...)
	out, err := exec.CommandContext(ctx, testcluster.Program("", "pg_recvlogical"), args...).CombinedOutput()
	require.NoError(l.t, ctx.Err(), "%s", out)
	return fmt.Sprintf("%s%v", out, err)
}

// TestFeedsMove follows "Move a feed" in docs/change-feeds.md.
func TestFeedsMove(t *testing.T) {
	t.Parallel()
	runParts(t, testcluster.Start(t, testcluster.Options{NoProxy: true}), []clusterPart{
		{"a subscription, as planned", subscriptionMoves},
		{"a tool, after a loss", toolMovesAfterLoss},
		{"a slot holds WAL, and loses it", slotHoldsWAL},
	})
}

func subscriptionMoves(t *testing.T, c *testcluster.Cluster) {
	l, db := feedLab{t, c}, c.Node(3).Connect()
	const table = "CREATE TABLE item (id int PRIMARY KEY)"
	l.ctl(0, "databases", "exclude", "sink")
	execAll(t, db, "CREATE DATABASE sink", table, "INSERT INTO item VALUES (1)", "CREATE PUBLICATION feed FOR TABLE item")
	sink := c.In("sink").Node(3).ConnectPg()
	until := func(query string) {
		t.Helper()
		await(t, c, query, func() error { return sink.QueryRow(t.Context(), query).Scan() })
	}
	disable := func() {
		execSQL(t, sink, "ALTER SUBSCRIPTION feed DISABLE")
		until("SELECT FROM pg_stat_subscription HAVING count(pid) = 0")
	}
	execAll(t, sink, "ALTER SYSTEM SET wal_retrieve_retry_interval = 300", "SELECT pg_reload_conf()", table,
		"CREATE SUBSCRIPTION feed CONNECTION '"+c.Node(1).URL()+"' PUBLICATION feed")
	until("SELECT FROM pg_subscription_rel WHERE srsubstate IN ('s', 'r')")
	execSQL(t, db, "INSERT INTO item VALUES (2)")
	until("SELECT FROM item HAVING count(*) = 2")
	l.shows("feeds", `WAL\nfeed +1 +streaming.*\n$`)

	execSQL(t, c.Node(2).ConnectPg(), "SELECT pg_create_logical_replication_slot('feed', 'pgoutput')")
	disable()
	execSQL(t, db, "INSERT INTO item VALUES (3)")
	execAll(t, sink, "ALTER SUBSCRIPTION feed CONNECTION '"+c.Node(2).URL()+"'", "ALTER SUBSCRIPTION feed ENABLE")
	until("SELECT FROM pg_stat_subscription_stats WHERE apply_error_count > 0")
	disable()
	l.ctl(0, "feeds", "move", "feed", "--to=2", "--dry-run")
	l.shows("feeds", `feed +1 +idle.*\nfeed +2 +spare`)
	l.ctl(0, "feeds", "move", "feed", "--to=2")
	until("SELECT FROM pg_subscription, pg_replication_origin_advance('pg_' || oid, '0/0')")
	execSQL(t, sink, "ALTER SUBSCRIPTION feed ENABLE")
	until("SELECT FROM item HAVING count(*) = 3")

	execSQL(t, c.Node(1).ConnectPg(), "SELECT pg_drop_replication_slot('feed')")
	execSQL(t, sink, "DROP SUBSCRIPTION feed")
	l.shows("feeds", `WAL\n$`)
}

func toolMovesAfterLoss(t *testing.T, c *testcluster.Cluster) {
	l, old, next := feedLab{t, c}, c.Node(3), c.Node(2)
	db, pg := c.Node(1).Connect(), next.ConnectPg()
	read := func(n *testcluster.Node) string {
		return l.receive(n.URL(), "--start", "--endpos="+one[string](t, n.ConnectPg(), "SELECT pg_logical_emit_message(true, 'end', '')::text"))
	}
	execSQL(t, db, "CREATE TABLE news (line text PRIMARY KEY)")
	execSQL(t, pg, "SELECT pg_create_logical_replication_slot('tool_spare', 'test_decoding')")
	require.Equal(t, "<nil>", l.receive(old.URL(), "--create-slot"))
	execSQL(t, db, "INSERT INTO news VALUES ('early')")
	require.Contains(t, read(old), "'early'")
	require.Contains(t, l.receive(old.URL(), "--start", "--option=only-local"), "replication origin")
	require.Contains(t, l.receive(old.URL()+"?options=-cmtm.route%3Dleader", "--start"), "streams from node 3, not from node 1")

	old.Kill()
	l.ctl(0, "wait", "excluded", "3")
	l.ctl(0, "drop-node", "3", "--yes")
	execSQL(t, db, "INSERT INTO news VALUES ('late')")
	l.shows("check", `"tool" is lost: it streamed from node 3`)
	require.Contains(t, l.receive(next.URL(), "--create-slot"), "mtmctl feeds move tool --to 2")
	require.Contains(t, l.receive(next.PgURL(), "--create-slot", "--start"), "terminating connection")
	l.shows("status", `"tool" was read by a consumer from another node`)
	require.Contains(t, l.ctl(1, "feeds", "move", "tool", "--to=2"), "drop that slot first")
	require.Contains(t, l.ctl(1, "feeds", "move", "fool", "--to=2"), "no feed")

	execSQL(t, pg, "SELECT pg_drop_replication_slot('tool')")
	l.ctl(0, "feeds", "move", "tool", "--to=2")
	execSQL(t, pg, "SELECT pg_copy_logical_replication_slot('tool_spare', 'tool')")
	require.Contains(t, l.receive(next.URL(), "--start", "--startpos=0/1"), "Reset the consumer's position")
	require.Contains(t, read(next), "'late'")
	l.shows("feeds", `tool +2 +idle`)
	l.ctl(0, "feeds", "forget", "tool")
	l.shows("feeds", `tool +2 +unclaimed`)
}

func slotHoldsWAL(t *testing.T, c *testcluster.Cluster) {
	l, pg := feedLab{t, c}, c.Node(1).ConnectPg()
	execAll(t, pg, "SELECT pg_create_physical_replication_slot('slow', true)", "ALTER SYSTEM SET max_wal_size = '32MB'", "SELECT pg_reload_conf()")
	for one[bool](t, pg, "SELECT pg_current_wal_lsn() - restart_lsn < 70e6 FROM pg_replication_slots WHERE slot_name = 'slow'") {
		execAll(t, pg, "SELECT pg_create_restore_point('p')", "SELECT pg_switch_wal()")
	}
	l.shows("status", `"slow" holds \d+ MiB of WAL`)
	execAll(t, pg, "ALTER SYSTEM SET max_slot_wal_keep_size = '32MB'", "SELECT pg_reload_conf()")
	await(t, c, "the slot's loss", func() error {
		execSQL(t, pg, "CHECKPOINT")
		return pg.QueryRow(t.Context(), "SELECT FROM pg_replication_slots WHERE slot_name = 'slow' AND wal_status = 'lost'").Scan()
	})
	l.shows("status", `"slow" is lost`)
}
