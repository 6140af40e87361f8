package schema

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A session's counters include its earlier transactions until PostgreSQL flushes them. Here each write is all that they show.
func TestCommitCheckSeesALoneCatalogWrite(t *testing.T) {
	conn := bypassNode(t)
	require.Equal(t, []string{"0"}, query(t, conn, `SELECT pg_relation_size('pg_seclabel')::text`))
	for _, sql := range []string{
		`INSERT INTO pg_seclabel VALUES (1, 1, 0, 'x', 'x')`, // it gets its first page
		`INSERT INTO pg_description VALUES (1, 1, 0, 'x')`,
		`UPDATE pg_proc SET procost = 7 WHERE proname = 'run'`,
		`DELETE FROM pg_enum`,
	} {
		mustExec(t, conn, `SELECT pg_stat_force_next_flush()`)
		require.Equal(t, []string{"0"}, query(t, conn, `SELECT mtm.catalog_rows_written()::text`))
		require.ErrorContains(t, tryCommit(t, conn, sql), "a direct change of system catalog", sql)
	}
	require.Empty(t, query(t, conn, `SELECT c::regclass::text FROM unnest(mtm.common_catalogs()) c
		WHERE c <> ALL (mtm.sparse_catalogs()) AND pg_relation_size(c) = 0`))
}
