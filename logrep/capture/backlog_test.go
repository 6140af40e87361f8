package capture

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
)

// TestUnflushedWALIsBacklog: the walsender has read all that is flushed, and yet a commit would wait for it.
func TestUnflushedWALIsBacklog(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY)")
	p.Commit("INSERT INTO t VALUES (1)")
	writer, monitor := p.A.Session(), p.A.Session()
	ask := func(sql string, args ...string) string {
		rows, err := postgres.Query(t.Context(), writer, sql, args...)
		require.NoError(t, err)
		return string(rows[0][0])
	}
	require.NoError(t, postgres.Run(t.Context(), writer, "BEGIN")) // the end of a transaction wakes the WAL writer
	for range 5 {                                                  // it may come by itself
		pgtest.Until(t, "the walsender has caught up", func() bool {
			return p.capture.noteBacklog(t.Context(), monitor) == nil && !p.capture.cfg.Catalog.Backlog.Behind()
		})
		end := ask("SELECT pg_logical_emit_message(false, 'filler', repeat('x', 1100000))")
		require.NoError(t, p.capture.noteBacklog(t.Context(), monitor))
		require.Equal(t, "t", ask("SELECT $1::pg_lsn - pg_current_wal_flush_lsn() <= $2::int8", end, postgres.Decimal(backlogBytes)))
	}
}
