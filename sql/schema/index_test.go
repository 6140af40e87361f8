package schema

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWhichEventTriggersConcernAConcurrentIndex(t *testing.T) {
	conn := newNode(t, 2)
	triggers := func() string {
		return query(t, conn, `SELECT coalesce(mtm.concurrent_table('CREATE INDEX', 'items', 'items_v') ->> 'triggers', 'none')`)[0]
	}
	mustExec(t, conn, `CREATE TABLE items (v int); CREATE FUNCTION audit() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
		CREATE EVENT TRIGGER renames ON ddl_command_end WHEN TAG IN ('ALTER INDEX') EXECUTE FUNCTION audit()`)
	require.Equal(t, "none", triggers())
	mustExec(t, conn, `ALTER EVENT TRIGGER renames ENABLE ALWAYS`)
	require.Equal(t, "always", triggers(), "it would see the hidden index renamed")
	mustExec(t, conn, `ALTER EVENT TRIGGER renames DISABLE`)
	require.Equal(t, "none", triggers())
	mustExec(t, conn, `CREATE EVENT TRIGGER everything ON ddl_command_start EXECUTE FUNCTION audit()`)
	require.Equal(t, "fire", triggers())
	mustExec(t, conn, `SET session_replication_role = replica`)
	require.Equal(t, "none", triggers())
}

func TestLikeDoesNotCopyAHiddenIndex(t *testing.T) {
	ctx, conn := testContext(t), newNode(t, 2)
	mustExec(t, conn, `CREATE TABLE items (v int); CREATE TABLE other (v int UNIQUE); CREATE INDEX _mtm_ready_0123456789abcdef ON items (v)`)
	run := func(sql string) error {
		mustExec(t, conn, `BEGIN READ WRITE; SET LOCAL mtm.gateway = on`)
		defer mustExec(t, conn, `ROLLBACK`)
		_, err := conn.Exec(ctx, sql)
		return err
	}
	require.ErrorContains(t, run(`CREATE TABLE copied (LIKE items INCLUDING ALL)`), "SQLSTATE 55006")
	require.NoError(t, run(`CREATE TABLE copied (LIKE items)`))
	require.NoError(t, run(`CREATE TABLE copied (LIKE other INCLUDING ALL)`))
}

// The daemon drops what this lists, by name. An index may be published between the snapshot and the output of its row.
func TestAHiddenIndexIsNeverListedByItsPublishedName(t *testing.T) {
	sweeper := newNode(t, 2)
	mustExec(t, sweeper, `CREATE TABLE items (v int); CREATE INDEX _mtm_ready_0123456789abcdef ON items (v)`)
	publisher := connectAs(t, sweeper.Config().Database, sweeper.Config().User)
	mustExec(t, sweeper, `BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT`)
	mustExec(t, publisher, `SET session_replication_role = replica; BEGIN READ WRITE; ALTER INDEX _mtm_ready_0123456789abcdef RENAME TO published; COMMIT`)
	require.Equal(t, []string{"published"}, query(t, sweeper, `SELECT index::text FROM mtm.hidden_indexes()`), "regclass ignores the snapshot")
	require.Equal(t, []string{"public._mtm_ready_0123456789abcdef"}, query(t, sweeper, `SELECT name FROM mtm.hidden_indexes()`))
	mustExec(t, sweeper, `ROLLBACK`)
}

// A worker's counts of written rows include those of its last transactions.
func TestPublishingAnIndexIsNoWriteToItsTable(t *testing.T) {
	conn := newNode(t, 2)
	mustExec(t, conn, `CREATE TABLE items (v int); CREATE INDEX _mtm_ready_0123456789abcdef ON items (v)`)
	require.Equal(t, []string{"t"}, query(t, conn, `BEGIN; INSERT INTO items VALUES (1); COMMIT; BEGIN; DO 'BEGIN PERFORM mtm.begin_replay(); END';
		SELECT mtm.switch_index('{"verb": "created", "schema": "public", "table": "public.items", "from": "_mtm_ready_0123456789abcdef", "to": "i"}')`))
	require.Empty(t, query(t, conn, `SELECT mtm.replay_wrote()`))
	mustExec(t, conn, `ROLLBACK`)
}
