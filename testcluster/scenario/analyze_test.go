package scenario

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

func TestAnalyzeReachesAllNodes(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Nodes: 2, Settings: []string{"autovacuum=off"}})
	ctx := t.Context()
	var warnings []string
	config, err := pgx.ParseConfig(c.Node(1).URL())
	require.NoError(t, err)
	config.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { warnings = append(warnings, n.Message) }
	conn, err := pgconn.ConnectConfig(ctx, &config.Config)
	require.NoError(t, err)
	defer func() { _ = conn.Close(ctx) }()
	simple := func(texts ...string) {
		t.Helper()
		for _, text := range texts {
			_, err := conn.Exec(ctx, text).ReadAll()
			require.NoError(t, err, text)
		}
	}
	peer := c.Node(2).ConnectPg()
	// bounds is the size of the histogram on the other node, which is one more than the statistics target; 0: it has none.
	bounds := func(table string) (n int) {
		require.NoError(t, peer.QueryRow(ctx, "SELECT coalesce(max(array_length(histogram_bounds, 1)), 0) FROM pg_stats WHERE tablename = $1", table).Scan(&n))
		return n
	}
	simple("CREATE ROLE owner", "CREATE SCHEMA s AUTHORIZATION owner", "SET search_path = s", "CREATE TEMP TABLE mine (n int)")
	for _, name := range strings.Fields("plain vacuumed extended tool foreign_ own latin_é blocked") {
		simple(fmt.Sprintf("CREATE TABLE %s AS SELECT generate_series(1, 200) n", name))
	}
	simple("ALTER TABLE own OWNER TO owner", "SET default_statistics_target = 5")

	simple("ANALYZE mine, plain (n)", "VACUUM (ANALYZE) vacuumed", "VACUUM extended")
	require.Equal(t, []int{6, 6, 0}, []int{bounds("plain"), bounds("vacuumed"), bounds("extended")})
	require.NoError(t, conn.ExecParams(ctx, "VACUUM ANALYZE extended", nil, nil, nil, nil).Read().Err)
	require.Equal(t, 6, bounds("extended"))
	require.ErrorContains(t, conn.ExecParams(ctx, "ANALYZE tool, absent", nil, nil, nil, nil).Read().Err, "42P01")
	require.Zero(t, bounds("tool"), "a statement that failed is not repeated")
	simple("SET client_encoding = LATIN1", "ANALYZE latin_\xe9", "RESET client_encoding")
	require.Equal(t, 6, bounds("latin_é"))

	simple("BEGIN", "CREATE TABLE loaded AS SELECT generate_series(1, 200) n", "ANALYZE loaded", "COMMIT")
	require.Eventually(t, func() bool { return bounds("loaded") == 6 }, time.Minute, 10*time.Millisecond)
	simple("SET default_statistics_target = 7; ANALYZE loaded", "SELECT")
	require.Equal(t, 8, bounds("loaded"))

	out, err := exec.CommandContext(ctx, testcluster.Program(c.Node(1).Info().PgBin, "vacuumdb"), "-z", "-t", "s.tool", "-d", c.Node(1).URL()).CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Equal(t, 101, bounds("tool"))
	require.Empty(t, warnings)

	simple("SET ROLE owner", "ANALYZE own, foreign_", "RESET ROLE")
	require.Equal(t, []int{8, 0}, []int{bounds("own"), bounds("foreign_")})

	warnings = nil
	_, err = peer.Exec(ctx, "BEGIN READ WRITE; LOCK s.blocked")
	require.NoError(t, err)
	simple("ANALYZE (SKIP_LOCKED) blocked", "SET lock_timeout = '200ms'", "ANALYZE blocked", "RESET lock_timeout")
	require.Equal(t, []string{"node 2 did not run ANALYZE"}, warnings)

	warnings = nil
	watch := c.Node(2).ConnectPg()
	waiting := func() (n int) {
		require.NoError(t, watch.QueryRow(ctx, "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'mtm_analyze' AND wait_event_type = 'Lock'").Scan(&n))
		return n
	}
	result := conn.Exec(ctx, "ANALYZE blocked")
	require.Eventually(t, func() bool { return waiting() == 1 }, time.Minute, 10*time.Millisecond)
	require.NoError(t, conn.CancelRequest(ctx))
	require.NoError(t, result.Close())
	require.Equal(t, []string{"ANALYZE did not finish on the other nodes"}, warnings)
	require.Eventually(t, func() bool { return waiting() == 0 }, time.Minute, 10*time.Millisecond)
}
