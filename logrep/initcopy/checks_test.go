package initcopy_test

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/logrep/initcopy"
)

func TestRowsThatNoLongerPassTheirChecksAreCopied(t *testing.T) {
	p, ctx := newPair(t), t.Context()
	p.exec(p.source, `CREATE DOMAIN future AS timestamptz CHECK (VALUE >= now()); CREATE DOMAIN given AS int NOT NULL;
		CREATE TABLE t (a timestamptz CHECK (a >= now()), b future, c given); INSERT INTO t SELECT now(), now(), c FROM (SELECT) one LEFT JOIN t ON false`)
	src, d := p.open(p.source.PgURL())
	dst := p.target(p.dest.PgURL(), d)
	require.NoError(t, dst.Create(ctx, d))
	pre := p.schema(src, initcopy.PreData)
	require.NoError(t, dst.Schema(ctx, pre))
	require.NoError(t, dst.Mark(ctx, d, pre, ""))
	require.NoError(t, dst.Rows(ctx, 0, d.Pieces[0], p.rows(src, d.Pieces[0])))
	_, err := dst.Unmark(ctx)
	require.NoError(t, err)
	require.NoError(t, dst.Inside(ctx, func(conn *pgx.Conn) error {
		for values, violated := range map[string]string{
			"'2000-01-01', NULL, 1": "t_a_check", "NULL, '2000-01-01', 1": "future_check", "NULL, NULL, NULL": "does not allow null",
		} {
			_, err := conn.Exec(ctx, "INSERT INTO public.t VALUES ("+values+")")
			require.ErrorContains(t, err, violated)
		}
		var rows int
		err := conn.QueryRow(ctx, "SELECT count(*) FROM public.t").Scan(&rows)
		require.Equal(t, 1, rows)
		return err
	}))
}
