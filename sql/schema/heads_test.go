package schema

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
)

const headRole = `SELECT CASE WHEN mtm.owns_head(m) THEN 'owner' WHEN mtm.is_parked(m) THEN 'parked' ELSE 'none' END FROM mtm.sequences m WHERE seqid = `

// headSessions returns a worker's and a client's session of node 2. What the first creates is parked, and what the second creates is owned.
func headSessions(t *testing.T) (worker, client *pgx.Conn) {
	worker = newNode(t, 2)
	mustExec(t, worker, `SET mtm.sequence_mode = ascending; SET mtm.sequence_heads = bounded`)
	return worker, connectWith(t, worker.Config().Database, "postgres", "default_transaction_read_only=off", "mtm.gateway=on",
		"mtm.sequence_mode=ascending", "mtm.sequence_heads=bounded")
}

func TestHeadValueOnAParkedNodeIsRefused(t *testing.T) {
	testsize.Long(t)
	setter, drawer := headSessions(t)
	mustExec(t, setter, `CREATE SEQUENCE s`)
	for _, v := range []string{"100", "98"} { // the second is of this node's residue
		mustExec(t, setter, `BEGIN; SET LOCAL mtm.sets = named; SELECT setval('s', `+v+`)`)
		mustExec(t, drawer, `BEGIN; SELECT nextval('s')`)
		mustExec(t, setter, `SELECT mtm.drawn('other', true); COMMIT`)
		require.Equal(t, "40001", sqlState(errOf(drawer.Exec(t.Context(), `SELECT mtm.drawn('other', true)`))), v)
		mustExec(t, drawer, `ROLLBACK`)
	}
}

func errOf[T any](_ T, err error) error { return err }

// TestHeadOverrunVoidsCachedValues follows a transaction of release 0.7.0.
func TestHeadOverrunVoidsCachedValues(t *testing.T) {
	testsize.Long(t)
	worker, client := headSessions(t)
	mustExec(t, worker, `SET mtm.sequence_heads = on; CREATE SEQUENCE s CACHE 5; CREATE FUNCTION f() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
		CREATE EVENT TRIGGER e ON ddl_command_end EXECUTE FUNCTION f(); ALTER EVENT TRIGGER e ENABLE ALWAYS`)
	mustExec(t, client, `BEGIN; SELECT nextval('s'); ROLLBACK`)
	mustExec(t, worker, `SELECT mtm.follow_drawn('s', 3000, NULL, -1)`)
	require.Equal(t, []string{"t"}, query(t, client, `SELECT nextval('s') > 3000`))
}

func TestHeadOfALocalTable(t *testing.T) {
	testsize.Long(t)
	worker, client := headSessions(t)
	for _, sql := range []string{
		`CREATE TABLE l (owned serial, n int)`, `ALTER TABLE l RENAME TO local`, `CREATE TABLE u (id serial)`, `INSERT INTO u DEFAULT VALUES`,
		`INSERT INTO local DEFAULT VALUES`, `SELECT mtm.make_table_local('local')`, `ALTER TABLE local ADD id serial`,
		`CREATE SEQUENCE s OWNED BY local.n`, `ALTER TABLE u SET UNLOGGED`,
	} {
		mustExec(t, client, sql)
	}
	mustExec(t, worker, `CREATE TABLE p (id serial); SET session_replication_role = replica; SELECT mtm.make_table_local('p')`)
	for seq, next := range map[string]string{"l_owned_seq": "18", "local_id_seq": "2", "s": "2", "u_id_seq": "18", "p_id_seq": "16777234"} {
		require.Equal(t, []string{"none", next}, query(t, worker, headRole+`'`+seq+`'::regclass; SELECT nextval('`+seq+`')`), seq)
	}
}

func TestHeadIsYieldedHoweverLongAnAlterTakes(t *testing.T) {
	testsize.Long(t)
	worker, client := headSessions(t)
	watcher := connectAs(t, worker.Config().Database, "postgres")
	for _, alter := range []string{"RESTART", "CACHE 2"} {
		mustExec(t, client, `CREATE SEQUENCE s`)
		mustExec(t, client, `BEGIN`)
		mustExec(t, client, `ALTER SEQUENCE s `+alter)
		done := make(chan error, 1)
		go func() { done <- errOf(worker.Exec(t.Context(), `SELECT mtm.follow_drawn('s', 16777219, NULL)`)) }()
		for len(done) == 0 && len(query(t, watcher, `SELECT FROM pg_sleep(0.02), pg_locks WHERE NOT granted AND waitstart < clock_timestamp() - interval '600 ms'`)) == 0 {
		}
		mustExec(t, client, `ROLLBACK`)
		require.NoError(t, <-done, alter)
		require.Equal(t, []string{"parked", "t"}, query(t, worker, headRole+`'s'::regclass; SELECT nextval('s') > 16777219`))
		mustExec(t, client, `DROP SEQUENCE s`)
	}
}

func TestHeadLeftAfterTheSnapshotIsNotCopied(t *testing.T) {
	testsize.Long(t)
	worker, client := headSessions(t)
	mustExec(t, client, `CREATE TABLE t (id int GENERATED ALWAYS AS IDENTITY)`)
	mustExec(t, client, `BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1`)
	mustExec(t, worker, `SELECT mtm.leave_head('t_id_seq'::regclass)`)
	const like = `CREATE TABLE c (LIKE t INCLUDING IDENTITY)`
	require.Equal(t, "40001", sqlState(errOf(client.Exec(t.Context(), like))))
	mustExec(t, client, `ROLLBACK; BEGIN ISOLATION LEVEL REPEATABLE READ`)
	mustExec(t, client, like)
	require.Equal(t, []string{"1|1"}, query(t, client, `SELECT user_increment, user_start FROM mtm.sequences WHERE seqid = 'c_id_seq'::regclass; COMMIT`))
}

func TestHeadInADumpDoesNotBecomeDense(t *testing.T) {
	testsize.Long(t)
	worker, client := headSessions(t)
	mustExec(t, worker, `SET mtm.sequence_mode = dense; CREATE SEQUENCE d`)
	mustExec(t, client, `CREATE SEQUENCE s`)
	mustExec(t, worker, `BEGIN; UPDATE pg_trigger SET tgname = 'gone' WHERE tgname = 'b_make'; UPDATE mtm.sequences SET seqid = seqid::int + 1000`)
	mustExec(t, worker, restoredSQL)
	require.Equal(t, []string{"ascending"}, query(t, worker, `SELECT mode FROM mtm.sequences WHERE seqid = 's'::regclass; ROLLBACK`))
}

// TestHeadOfRelease070IsLeft upgrades version 8 of the schema, whose owners have no bound. The second is contested: another node has drawn 2,067.
func TestHeadOfRelease070IsLeft(t *testing.T) {
	testsize.Long(t)
	worker, _ := headSessions(t)
	mustExec(t, worker, `SET mtm.sequence_heads = on; CREATE SEQUENCE counted; CREATE SEQUENCE contested; CREATE SEQUENCE overrun; CREATE SEQUENCE parked;
		UPDATE mtm.sequences SET set_increment = 1, set_start = CASE seqid WHEN 'contested'::regclass THEN 2082 ELSE 1 END WHERE seqid <> 'parked'::regclass;
		SELECT mtm.write_sequence(seqid, set_increment, set_start, set_min, set_max) FROM mtm.sequences;
		SELECT setval('counted', 7), setval('contested', 7), setval('overrun', 5000); UPDATE mtm.version SET version = 8`)
	require.NoError(t, Upgrade(t.Context(), worker))
	for seq, next := range map[string]string{"counted": "2066", "contested": "2098", "overrun": "5026", "parked": "2050"} {
		require.Equal(t, []string{"parked", next}, query(t, worker, headRole+`'`+seq+`'::regclass; SELECT nextval('`+seq+`')`), seq)
	}
}

// TestReplayAltersANewSequence replays what an extension's script may do in one statement.
func TestReplayAltersANewSequence(t *testing.T) {
	testsize.Long(t)
	worker, _ := headSessions(t)
	mustExec(t, worker, `BEGIN; SET LOCAL mtm.ddl_replay = on; CREATE SEQUENCE narrow; ALTER SEQUENCE narrow MAXVALUE 1000;
		CREATE SEQUENCE wide; ALTER SEQUENCE wide MAXVALUE 1000000000`)
	require.Equal(t, []string{"wide"}, query(t, worker, `SELECT seqid::regclass FROM mtm.sequences m WHERE mtm.is_waiting(m, (mtm.sequence_place(seqid)).last)`))
	require.Empty(t, query(t, worker, `SELECT seqid FROM mtm.sequences m WHERE mtm.last_returned(m) IS NOT NULL`))
}

func TestFollowerPassesTheLastValuesOfARange(t *testing.T) {
	testsize.Long(t)
	worker, _ := headSessions(t)
	mustExec(t, worker, `CREATE SEQUENCE s MAXVALUE 1000; SELECT mtm.follow_drawn('s', 995, false)`) // this node's last is 994
	require.Equal(t, []string{"t"}, query(t, worker, `SELECT is_called AND last_value >= 995 FROM s`))
}

func TestOnlyNewPositionsOfACycleAreTold(t *testing.T) {
	testsize.Long(t)
	worker, client := headSessions(t)
	const tell = `SELECT seq::regclass FROM mtm.tell_untold(NULL, '{}', false)`
	mustExec(t, worker, `CREATE SEQUENCE s MAXVALUE 99 CYCLE; SELECT mtm.follow_drawn('s', 5, false)`)
	require.Empty(t, query(t, worker, tell), "followed")
	mustExec(t, client, `BEGIN; SELECT nextval('s'); SELECT mtm.drawn('other', true); COMMIT`)
	require.Empty(t, query(t, worker, tell), "committed")
	mustExec(t, client, `BEGIN; SELECT nextval('s'); SELECT mtm.drawn('other', true); ROLLBACK`)
	require.Equal(t, []string{"s"}, query(t, worker, tell), "its commit has failed")
	require.Empty(t, query(t, worker, tell), "told")
}
