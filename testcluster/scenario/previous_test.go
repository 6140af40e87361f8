package scenario

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/releases"
	"mtm/testcluster"
)

// This file tests what exists only so that release 0.7.0 can work beside this one.

// requireHeadsOf070 needs a new node 1 and an old node 3. A sequence that node 1 creates keeps each node to its series from the first value on.
// Node 3 counts through the first values of its own sequences, and beyond them, and node 1 keeps out of the way.
func requireHeadsOf070(t *testing.T, c *testcluster.Cluster) {
	execVisiting(t, c.Node(1), "CREATE TABLE mixed (id serial PRIMARY KEY)", "INSERT INTO mixed SELECT FROM generate_series(1, 2)")
	execVisiting(t, c.Node(3), "INSERT INTO mixed DEFAULT VALUES")
	requireOnAll(t, c, "1 1 3", "SELECT string_agg((id % 16)::text, ' ' ORDER BY id) FROM mixed")

	execVisiting(t, c.Node(3), "CREATE TABLE headed (id serial); CREATE TABLE overrun (id serial); CREATE TABLE narrowed (id serial)",
		"INSERT INTO headed SELECT FROM generate_series(1, 2)", "INSERT INTO overrun SELECT FROM generate_series(1, 3000)", "ALTER SEQUENCE narrowed_id_seq MAXVALUE 1000")
	execVisiting(t, c.Node(1), "INSERT INTO headed DEFAULT VALUES", "INSERT INTO overrun DEFAULT VALUES", "INSERT INTO narrowed DEFAULT VALUES")
	execVisiting(t, c.Node(3), "INSERT INTO headed DEFAULT VALUES", "INSERT INTO narrowed DEFAULT VALUES")
	requireOnAll(t, c, "1 2 2065 2083", "SELECT string_agg(id::text, ' ' ORDER BY id) FROM headed")
	requireOnAll(t, c, "3001 2", "SELECT (SELECT count(DISTINCT id) FROM overrun) || ' ' || (SELECT count(DISTINCT id) FROM narrowed)")
}

// A table that release 0.7.0 has made keeps each node's rows, whichever release runs SET LOGGED.
func TestUpgradeKeepsUnloggedRows(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	u := startRelease(t, releases.Named("0.7.0"))
	c := u.c
	require.NoError(t, c.Dev().UseMtmd(t.Context(), u.mtmd))
	upgradeNode := func(id int) {
		c.Node(id).StopMtmd()
		c.Node(id).StartMtmd()
		u.awaitLog(id, "upgraded schema mtm")
		whole(t, c)
	}
	upgradeNode(1)
	upgraded, old := c.Node(1).Connect(), c.Node(2).Connect()
	execSQL(t, upgraded, "CREATE SCHEMA s CREATE UNLOGGED TABLE parent (id serial PRIMARY KEY) CREATE UNLOGGED TABLE child (id int REFERENCES parent)")
	execSQL(t, old, "INSERT INTO s.parent VALUES (7); INSERT INTO s.child VALUES (7)")
	requireOnAll(t, c, "7", "SELECT id::text FROM s.child")

	execSQL(t, old, "CREATE UNLOGGED TABLE intake (id int); INSERT INTO intake VALUES (2)")
	require.ErrorContains(t, sendOnce(t, upgraded, "ALTER TABLE intake SET LOGGED"), "until all nodes are upgraded")
	execSQL(t, upgraded, "INSERT INTO intake VALUES (1)")
	require.ErrorContains(t, sendOnce(t, old, "ALTER TABLE intake SET LOGGED"), "has on node 1")

	upgradeNode(2)
	upgradeNode(3)
	awaitUnloggedWarning(t, c, "public.intake.")
	require.ErrorContains(t, sendOnce(t, upgraded, "ALTER TABLE intake SET LOGGED"), "has on node 2")
	out, code := mtmctl(t, "route", "leader", "--dev", c.Dev().Dir())
	require.NotZero(t, code)
	require.Contains(t, out, "public.intake")
	execSQL(t, upgraded, "SELECT mtm.make_table_local('intake')")
	awaitUnloggedWarning(t, c, "")
	require.Equal(t, 2, one[int](t, c.Node(2).Connect(), "SELECT id FROM intake"))
}
