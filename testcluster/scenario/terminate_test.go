package scenario

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

func TestEndingSessionsReachesAllNodes(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	admin := c.Node(1).Connect()
	execAll(t, admin, "CREATE ROLE tester LOGIN", "CREATE ROLE other LOGIN")
	var warnings []string
	tester := connectAs(t, c.Node(1), "tester", nil, func(n *pgconn.Notice) { warnings = append(warnings, n.Message+": "+n.Detail) })
	onEach := func(role string, nodes ...*testcluster.Node) (sessions []*pgx.Conn) {
		for _, n := range nodes {
			sessions = append(sessions, connectAs(t, n, role, map[string]string{"application_name": "mtm_apply"}, nil))
		}
		return sessions
	}
	alive := func(sessions []*pgx.Conn) (n int) {
		for _, s := range sessions {
			if s.Ping(t.Context()) == nil {
				n++
			}
		}
		return n
	}
	own, foreign := onEach("tester", c.Nodes()...), onEach("other", c.Node(2))

	const listed = "SELECT string_agg(usename || ' ' || n, ', ' ORDER BY usename) FROM (SELECT usename, count(*) n FROM pg_stat_activity WHERE datname <> '' GROUP BY 1) x"
	require.Equal(t, "postgres 1, tester 2", one[string](t, tester, listed), "a plain query shows this node's clients")
	require.Zero(t, one[int](t, tester, "SELECT count(*) FROM pg_stat_replication"))
	require.NotZero(t, one[int](t, tester, "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'mtm_status'"))

	const ending = "SELECT count(*) FILTER (WHERE pg_catalog.pg_terminate_backend(pid, 5000)) FROM pg_stat_activity WHERE pid <> pg_backend_pid() AND "
	require.Zero(t, one[int](t, tester, ending+"pid = $1", own[1].PgConn().PID()), "a process ID is this node's")
	require.Equal(t, "42501", stateOf(t, tester, ending+"usename = 'other'"))
	require.Equal(t, 4, alive(own)+alive(foreign))

	require.Equal(t, 3, one[int](t, tester, ending+"usesysid = 'tester'::regrole AND datid = (SELECT oid FROM pg_database WHERE datname = current_database())"))
	require.Zero(t, alive(own))
	require.Empty(t, warnings)

	require.Equal(t, 1, one[int](t, admin, "SELECT count(*) FROM pg_stat_activity WHERE pg_terminate_backend(pid, 5000) AND application_name ~ '^mtm'"))
	require.Zero(t, alive(foreign))

	c.Node(3).StopMtmd()
	awaitWithout(c.Node(1), c.Node(3))
	own = onEach("tester", c.Node(2))
	require.Equal(t, 1, one[int](t, tester, ending+"usename = current_user"))
	require.Zero(t, alive(own))
	require.Equal(t, []string{"the sessions of some nodes were not reached: node 3: the node is not online"}, warnings)
}
