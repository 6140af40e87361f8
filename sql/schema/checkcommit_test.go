package schema

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

// A session's counters include its earlier transactions until PostgreSQL flushes them. Here each write is all that they show.
func TestCommitCheckSeesALoneCatalogWrite(t *testing.T) {
	node := newNode(t, 1)
	mustExec(t, node, `CREATE TYPE state AS ENUM ('old'); CREATE UNLOGGED TABLE t (a int); CREATE SEQUENCE s`)
	conn := gatewaySession(t, node, "postgres")
	require.Equal(t, []string{"0"}, query(t, conn, `SELECT pg_relation_size('pg_seclabel')::text`))
	const asksForAudit = `SELECT (mtm.check_commit() IS NOT DISTINCT FROM pg_current_xact_id()::xid::text)::text`
	for _, sql := range []string{
		`INSERT INTO pg_seclabel VALUES (1, 1, 0, 'x', 'x')`, // it gets its first page
		`INSERT INTO pg_description VALUES (1, 1, 0, 'x')`,
		`UPDATE pg_proc SET procost = 7 WHERE proname = 'now'`,
		`DELETE FROM pg_enum`,
		`SET LOCAL track_counts = off; DELETE FROM pg_enum`,
		`SELECT mtm.setval('s', 5)`, // only a mark
	} {
		mustExec(t, conn, `BEGIN; INSERT INTO t VALUES (1)`)
		require.Equal(t, []string{"false"}, query(t, conn, asksForAudit), sql)
		mustExec(t, conn, sql)
		require.Equal(t, []string{"true"}, query(t, conn, asksForAudit), sql)
		mustExec(t, conn, `ROLLBACK`)
	}
	require.Empty(t, query(t, conn, `SELECT c::regclass::text FROM unnest(mtm.common_catalogs()) c
		WHERE c <> ALL (mtm.sparse_catalogs()) AND pg_relation_size(c) = 0`))
}

// A setting that DDL keeps and that is not sealed is one by which a role can keep DDL on one node.
func TestEverySettingOfDDLIsSealed(t *testing.T) {
	require.Equal(t, []string{
		"mtm.ddl_nested", // the marks say the same
		"mtm.ddl_replay", // of workers
	}, query(t, newNode(t, 1), `SELECT m[1] FROM pg_proc, regexp_matches(prosrc, $$'(mtm\.ddl_\w+)'$$, 'g') m WHERE pronamespace = 'mtm'::regnamespace
		EXCEPT SELECT unnest(mtm.state_settings()) ORDER BY 1`))
}

// BenchmarkCheckCommit times the check of a transaction that has written no catalog.
func BenchmarkCheckCommit(b *testing.B) {
	conn, err := benchDatabase(b, true)
	require.NoError(b, err)
	_, err = conn.Exec(b.Context(), `SELECT pg_stat_force_next_flush()`)
	require.NoError(b, err)
	b.ResetTimer()
	_, err = conn.Exec(b.Context(), fmt.Sprintf(`SELECT count(mtm.check_commit()) FROM generate_series(1, %d)`, b.N))
	require.NoError(b, err)
}
