package scenario

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// locksFollowTransactions: each transaction of a procedure sees the other nodes' advisory locks, and releases its own.
func locksFollowTransactions(t *testing.T, c *testcluster.Cluster, db *batcher) {
	t.Helper()
	rival := newBatcher(t, c.Node(2).URL())
	execSQL(t, rival.Conn, "SELECT pg_advisory_lock(20)")
	require.Equal(t, []string{"DO []", ""}, db.outcome(t, `DO $$ BEGIN FOR n IN 1..3 LOOP
		IF pg_try_advisory_lock(20) THEN PERFORM note(n); PERFORM pg_advisory_unlock(20); END IF; COMMIT; END LOOP; END $$`, false))

	ended := sendAside(t, db.Conn, "DO $$ BEGIN PERFORM pg_advisory_xact_lock(21), note(1); COMMIT; PERFORM pg_sleep(3600); END $$")
	await(t, c, "the commit", func() error { return rival.QueryRow(t.Context(), "SELECT FROM done").Scan() })
	execSQL(t, rival.Conn, "SET statement_timeout = '20s'; SELECT pg_advisory_xact_lock(21)")
	require.NoError(t, db.PgConn().CancelRequest(t.Context()))
	require.Equal(t, "57014", sqlState(<-ended))
}

// textHidesNoCommit sends what the gateway and PostgreSQL could read differently, and code that runs while a statement is parsed.
func textHidesNoCommit(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	db := newBatcher(t, c.Node(1).URL())
	execSQL(t, db.Conn, "DELETE FROM done")
	for _, text := range []string{"E'a' --\n'\\''", "E'\x81\x5f''"} {
		if text[2] != 'a' {
			execSQL(t, db.Conn, "SET client_encoding = SHIFT_JIS_2004; SET backslash_quote = on")
		}
		execSQL(t, db.Conn, "BEGIN")
		require.Error(t, db.PgConn().Exec(t.Context(), "SELECT note(1), "+text+"; COMMIT; --'\n").Close(), text)
		execSQL(t, db.Conn, "ROLLBACK")
	}

	execSQL(t, db.Conn, "SET client_encoding = LATIN1")
	_, err := db.PgConn().Prepare(t.Context(), "early", "DO $$ BEGIN COMMIT; PERFORM note(2), E'\x83\\'; COMMIT; PERFORM 1 --'\n; END $$", nil)
	require.NoError(t, err)
	execSQL(t, db.Conn, "SET client_encoding = SJIS")
	require.Equal(t, "2D000", sqlState(db.PgConn().ExecPrepared(t.Context(), "early", nil, nil, nil).Read().Err))

	execSQL(t, db.Conn, `CREATE FUNCTION lifts(n int) RETURNS bool LANGUAGE plpgsql AS 'BEGIN RESET transaction_read_only; RETURN note(n) > 0; END';
		CREATE DOMAIN lifting AS int CHECK (lifts(VALUE))`)
	_, err = db.PgConn().Prepare(t.Context(), "", "SELECT '{3}'::lifting[]", nil)
	require.Error(t, err)
	requireOnAll(t, c, "", doneRows)
}

// callUpdatesVirtualColumns has no key in its table, so that PostgreSQL 18 needs the gateway's workaround.
func callUpdatesVirtualColumns(t *testing.T, c *testcluster.Cluster, db *batcher) {
	t.Helper()
	kind := one[string](t, db.Conn, "SELECT CASE WHEN current_setting('server_version_num')::int < 180000 THEN 'STORED' ELSE 'VIRTUAL' END")
	execSQL(t, db.Conn, "CREATE TABLE doubled (a int, b int GENERATED ALWAYS AS (2 * a) "+kind+"); INSERT INTO doubled VALUES (1)")
	execSQL(t, newBatcher(t, c.Node(2).URL()).Conn, "DO $$ BEGIN UPDATE doubled SET a = a + 1; COMMIT; UPDATE doubled SET a = a + 1; END $$")
	requireOnAll(t, c, "6", "SELECT b::text FROM doubled")
	for _, n := range c.Nodes() {
		require.Zero(t, one[int](t, n.Connect(), "SELECT count(*) FROM mtm.events WHERE kind = 'incident'"), "node %d", n.ID)
	}
}
