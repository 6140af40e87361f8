package verify_test

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/admin/verify"
	"mtm/testcluster"
)

// The second server gets a row only when the comparison asks for the nodes to align, as if its commit took any time.
func TestStepsWaitForWritesInFlight(t *testing.T) {
	c := testcluster.Start(t, testcluster.Options{Nodes: 2, PostgresOnly: true})
	var conns []*pgx.Conn
	for _, n := range c.Nodes() {
		conns = append(conns, n.ConnectPg())
		_, err := n.ConnectPg().Exec(t.Context(), "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 7000)")
		require.NoError(t, err)
	}
	const write = "INSERT INTO public.t VALUES (7001) ON CONFLICT DO NOTHING"
	_, err := conns[0].Exec(t.Context(), write)
	require.NoError(t, err)
	late := c.Node(2).ConnectPg()
	stepper, err := verify.NewStepper(t.Context(), []string{"1", "2"}, conns, func(ctx context.Context) error {
		_, err := late.Exec(ctx, write)
		return err
	})
	require.NoError(t, err)

	var rows int64
	var ranges int
	var done float64
	for cursor := (verify.Cursor{}); cursor.Stage != verify.Finished; {
		result, err := stepper.Step(t.Context(), &cursor)
		require.NoError(t, err)
		require.Empty(t, result.Differing)
		require.GreaterOrEqual(t, stepper.Done(cursor), done)
		rows, ranges, done = rows+result.Rows, ranges+result.Tables, stepper.Done(cursor)
	}
	require.EqualValues(t, 7001, rows, "each row is in one range")
	require.Greater(t, ranges, 1)
	require.Equal(t, 1.0, done)
}
