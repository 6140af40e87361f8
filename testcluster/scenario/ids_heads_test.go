package scenario

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"mtm/testcluster"
)

const (
	// It has no unique key, which would hide a value that is given twice.
	seedsTable = "DROP TABLE IF EXISTS seeds; CREATE TABLE seeds (id serial)"
	newSeed    = "INSERT INTO seeds DEFAULT VALUES RETURNING id::bigint"
	manySeeds  = "INSERT INTO seeds SELECT FROM generate_series(1, %d)"
	seedsTwice = "SELECT count(*) - count(DISTINCT id) FROM seeds"
)

func draws(t *testing.T, db *pgx.Conn, sql string, n int) (ids []int64) {
	t.Helper()
	for range n {
		ids = append(ids, one[int64](t, db, sql))
	}
	return ids
}

// drawsInBlock inserts n seeds. As single statements in a series they could leave gaps, because the gateway repeats one that is slow.
func drawsInBlock(t *testing.T, db *pgx.Conn, n int) []int64 {
	t.Helper()
	sendEach(t, db, "BEGIN")
	defer sendEach(t, db, "COMMIT")
	return draws(t, db, newSeed, n)
}

// newSequencesCount checks that a new or reset sequence gives the values of one server, through whichever nodes use it.
func newSequencesCount(t *testing.T, sessions []*pgx.Conn) {
	t.Helper()
	const old = seedsTable + "; INSERT INTO seeds SELECT FROM generate_series(1, 3000)|DELETE FROM seeds|"
	for i, c := range []struct {
		sql  string
		want []int64
	}{
		{seedsTable, []int64{1, 2, 3}},
		{"TRUNCATE seeds RESTART IDENTITY", []int64{1, 2, 3}},
		{"DO 'BEGIN TRUNCATE seeds RESTART IDENTITY; END'", []int64{1, 2, 3}},
		{"ALTER SEQUENCE seeds_id_seq RESTART WITH 100", []int64{100, 101, 102}},
		{"ALTER SEQUENCE seeds_id_seq INCREMENT 2 RESTART WITH 1001", []int64{1001, 1003, 1005}},
		{"SELECT setval('seeds_id_seq', 2000)", []int64{2002, 2004, 2006}},
		{"ALTER SEQUENCE seeds_id_seq INCREMENT 10", []int64{2016, 2026, 2036}},
		{old + "SELECT setval(pg_get_serial_sequence('seeds', 'id'), 1, false)", []int64{1, 2, 3}},
		{old + "DO 'BEGIN PERFORM setval(''seeds_id_seq'', 2500); END'", []int64{2501, 2502, 2503}},
		{old + "DO 'BEGIN TRUNCATE seeds RESTART IDENTITY; END'", []int64{1, 2, 3}},
		{seedsTable + "; ALTER SEQUENCE seeds_id_seq AS bigint", []int64{1, 2, 3}},
		{seedsTable + "; ALTER SEQUENCE seeds_id_seq MAXVALUE 99", []int64{1, 2, 3}},
		{seedsTable + "; INSERT INTO seeds VALUES (57); SELECT setval('seeds_id_seq', 57)", []int64{58, 59, 60}},
		{"DROP TABLE seeds; CREATE UNLOGGED TABLE seeds (id serial)", []int64{1, 2, 3}},
		{"DROP TABLE seeds; CREATE TABLE seeds (id smallint GENERATED ALWAYS AS IDENTITY (START 10 INCREMENT 50))", []int64{10, 60, 110}},
		{"DROP TABLE seeds; CREATE TABLE seeds (id int GENERATED ALWAYS AS IDENTITY (INCREMENT -16))", []int64{-1, -17, -33}},
	} {
		sendEach(t, sessions[i%3], strings.Split(c.sql, "|")...)
		var got []int64
		for turn := range 3 {
			got = append(got, one[int64](t, sessions[(i+1+turn)%3], newSeed))
		}
		require.Equal(t, c.want, got, c.sql)
	}

	execSQL(t, sessions[0], seedsTable+`; CREATE TABLE "Säen" (id serial); CREATE VIEW sown AS TABLE seeds;
		CREATE FUNCTION sow(text, OUT id bigint) LANGUAGE plpgsql AS 'BEGIN EXECUTE format(''INSERT INTO %I DEFAULT VALUES RETURNING id'', $1) INTO id; END';
		CREATE FUNCTION seed() RETURNS bigint LANGUAGE sql AS '`+newSeed+`'`)
	for range 4 {
		for _, use := range []string{"SELECT seed()", "SELECT sow('seeds')", "INSERT INTO sown DEFAULT VALUES RETURNING id", `INSERT INTO "Säen" DEFAULT VALUES RETURNING id`} {
			execSQL(t, sessions[0], `TRUNCATE seeds, "Säen" RESTART IDENTITY`)
			require.Equal(t, []int64{1, 2}, draws(t, sessions[1], use, 2), use)
		}
	}
	execSQL(t, sessions[0], `DROP VIEW sown; DROP TABLE "Säen"`)
}

// headsAllowNarrowBounds lowers bounds into the first values, behind which the other nodes stand.
func headsAllowNarrowBounds(t *testing.T, sessions []*pgx.Conn) {
	t.Helper()
	const high = "DROP TABLE seeds; CREATE TABLE seeds (id %s GENERATED ALWAYS AS IDENTITY (START %d))"
	for i, c := range [][]string{
		{seedsTable, "ALTER SEQUENCE seeds_id_seq MAXVALUE 1000"},
		{seedsTable, newSeed, "ALTER SEQUENCE seeds_id_seq MAXVALUE 1000"},
		{seedsTable, "ALTER SEQUENCE seeds_id_seq RESTART WITH 100", "ALTER SEQUENCE seeds_id_seq MAXVALUE 1000"},
		{seedsTable, "ALTER SEQUENCE seeds_id_seq MAXVALUE 33"},
		{fmt.Sprintf(high, "int", 32000), "ALTER SEQUENCE seeds_id_seq AS smallint"},
		{fmt.Sprintf(high, "int", 32000), newSeed, "ALTER TABLE seeds ALTER id TYPE int2"},
		{fmt.Sprintf(high, "bigint", 2147483000), newSeed, "ALTER TABLE seeds ALTER id TYPE int"},
	} {
		sendEach(t, sessions[0], c[:len(c)-1]...)
		sendEach(t, sessions[i%2], c[len(c)-1]) // the owner, or a node that is parked
		ids := inTurn(t, sessions, newSeed)
		require.IsIncreasing(t, ids, c)
		require.EqualValues(t, len(ids)-1, ids[len(ids)-1]-ids[0], c)
	}
	// The end of a bound that is not committed is no end of a head: a retry would meet it again.
	sendEach(t, sessions[0], seedsTable, "BEGIN", "ALTER SEQUENCE seeds_id_seq MAXVALUE 5")
	require.Equal(t, "2200H", stateOf(t, sessions[0], fmt.Sprintf(manySeeds, 6)))
	sendEach(t, sessions[0], "ROLLBACK")
}

// headsFireNoEventTrigger changes the nodes' roles while a trigger forbids all DDL.
func headsFireNoEventTrigger(t *testing.T, admin *pgx.Conn, sessions []*pgx.Conn) {
	t.Helper()
	execSQL(t, sessions[0], seedsTable+"; CREATE SEQUENCE frozen")
	execAll(t, admin, "CREATE FUNCTION frozen() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN RAISE 'no DDL'; END$$",
		"CREATE EVENT TRIGGER frozen ON ddl_command_start EXECUTE FUNCTION frozen()", "ALTER EVENT TRIGGER frozen ENABLE ALWAYS")
	sendEach(t, sessions[0], fmt.Sprintf(manySeeds, 1500))
	require.Equal(t, []int64{1521}, drawsInBlock(t, sessions[0], 1))
	sendEach(t, sessions[2], "TRUNCATE seeds RESTART IDENTITY")
	for _, sql := range []string{newSeed, "SELECT nextval('frozen')"} {
		require.Equal(t, []int64{1, 2, 3, 4, 5, 6, 7, 8}, inTurn(t, sessions, sql))
	}
	for _, db := range sessions {
		require.Equal(t, "A", one[string](t, db, "SELECT evtenabled::text FROM pg_event_trigger WHERE evtname = 'frozen'"))
	}
	execSQL(t, admin, "DROP EVENT TRIGGER frozen")
}

// headsEndWithoutErrors has the first node count past its first values, alone and while others begin to draw.
func headsEndWithoutErrors(t *testing.T, sessions []*pgx.Conn) {
	t.Helper()
	execAll(t, sessions[1], seedsTable, fmt.Sprintf(manySeeds, 1000))
	require.EqualValues(t, 1001, one[int64](t, sessions[1], newSeed))
	execSQL(t, sessions[1], fmt.Sprintf(manySeeds, 3000))
	require.EqualValues(t, 4001, one[int64](t, sessions[1], "SELECT lastval()"))
	sendEach(t, sessions[1], "BEGIN", "SELECT currval('seeds_id_seq')", "COMMIT")
	require.EqualValues(t, 4018, one[int64](t, sessions[1], newSeed))

	const back = "DO 'BEGIN PERFORM setval(''seeds_id_seq'', 1, false); END'"
	sendEach(t, sessions[0], seedsTable, fmt.Sprintf(manySeeds, 2000), "BEGIN", back, "ROLLBACK", back)
	require.EqualValues(t, 1, one[int64](t, sessions[1], newSeed), "after the second attempt at a setval")

	sendEach(t, sessions[0], seedsTable, newSeed)
	sendEach(t, sessions[1], "BEGIN", "ALTER SEQUENCE seeds_id_seq RESTART", newSeed, "ROLLBACK")
	require.EqualValues(t, 2, one[int64](t, sessions[0], newSeed), "after another node has undone a restart")

	sendEach(t, sessions[0], seedsTable, "BEGIN", fmt.Sprintf(manySeeds, 3000), "ROLLBACK")
	require.EqualValues(t, 3001, one[int64](t, sessions[1], newSeed), "after a rollback")

	// An open transaction keeps the owner from handing over. Its prepared statement must notice that the node has left the head.
	execSQL(t, sessions[0], seedsTable)
	sendEach(t, sessions[0], "BEGIN")
	require.Equal(t, []int64{1, 2, 3, 4, 5, 6, 7}, draws(t, sessions[0], newSeed, 7))
	foreign := one[int64](t, sessions[1], newSeed)
	require.GreaterOrEqual(t, one[int64](t, sessions[2], "SELECT last_value FROM seeds_id_seq"), foreign)
	require.Greater(t, one[int64](t, sessions[0], newSeed), foreign)
	sendEach(t, sessions[0], "COMMIT")

	// The head of a small range ends at its half. A statement that needs more is repeated in the series.
	execSQL(t, sessions[0], seedsTable+"; ALTER SEQUENCE seeds_id_seq MAXVALUE 3200")
	sendEach(t, sessions[0], "BEGIN", fmt.Sprintf(manySeeds, 1590), "ROLLBACK", fmt.Sprintf(manySeeds, 20))
	require.Greater(t, one[int64](t, sessions[0], "SELECT min(id) FROM seeds"), int64(1600))
	sendEach(t, sessions[0], seedsTable, "BEGIN", "DO 'BEGIN PERFORM setval(''seeds_id_seq'', 1000000000); END'", "COMMIT")
	require.Greater(t, one[int64](t, sessions[1], newSeed), int64(1e9), "set beyond the head")

	execSQL(t, sessions[0], seedsTable)
	for i := range 40 { // nodes that bring their own ids do not take turns for ever
		execSQL(t, sessions[i%2], "INSERT INTO seeds VALUES (0)")
	}
	require.Equal(t, []int64{3, 19}, drawsInBlock(t, sessions[2], 2))

	for range 3 { // all begin at once
		execSQL(t, sessions[2], seedsTable)
		var all errgroup.Group
		for _, db := range sessions {
			all.Go(func() (err error) {
				for i := 0; i < 5 && err == nil; i++ {
					_, err = db.Exec(t.Context(), fmt.Sprintf(manySeeds, 20))
				}
				return err
			})
		}
		require.NoError(t, all.Wait())
		require.Zero(t, one[int](t, sessions[0], seedsTwice))
	}
}

// aHeldHeadSlowsFewCommits: while an open transaction keeps a head from ending, few of the other commits try, which reads pg_locks.
func aHeldHeadSlowsFewCommits(t *testing.T, admin, holder *pgx.Conn) {
	t.Helper()
	const tries = "SELECT coalesce(pg_stat_get_function_calls('mtm.is_held_long'::regproc), 0)"
	execAll(t, holder, seedsTable, fmt.Sprintf(manySeeds, 1000))
	sendEach(t, holder, "BEGIN", newSeed)
	execSQL(t, admin, "SET track_functions = pl")
	before := one[int](t, admin, tries)
	for want := range int64(30) {
		require.Equal(t, []int64{1002 + want}, drawsInBlock(t, admin, 1))
	}
	require.Equal(t, before+1, one[int](t, admin, tries))

	sendEach(t, holder, "COMMIT")
	require.EqualValues(t, 1088, drawsInBlock(t, admin, 57)[56])
	next := drawsInBlock(t, admin, 2)
	require.EqualValues(t, 16, next[1]-next[0], "the head has ended")
}

// newIncrementSparesDrawnValues changes the increment while another node is ahead by values that it has rolled back.
func newIncrementSparesDrawnValues(t *testing.T, sessions []*pgx.Conn) {
	t.Helper()
	const alter = "ALTER SEQUENCE seeds_id_seq INCREMENT 10"
	const hidden = "DO 'BEGIN " + alter + "; END'" // the other nodes are not asked before it
	for _, c := range []struct {
		ahead int
		sql   string
	}{{5000, alter}, {100, hidden}, {5000, hidden}} {
		sendEach(t, sessions[0], seedsTable, fmt.Sprintf(manySeeds, 2000))
		sendEach(t, sessions[1], "BEGIN", fmt.Sprintf(manySeeds, c.ahead))
		drawn := one[int64](t, sessions[1], "SELECT lastval()")
		sendEach(t, sessions[1], "ROLLBACK")
		if c.ahead > 4096 && c.sql == hidden {
			require.Equal(t, "40001", stateOf(t, sessions[0], c.sql))
			execSQL(t, sessions[0], fmt.Sprintf("SELECT setval('seeds_id_seq', %d)", drawn))
		}
		execSQL(t, sessions[0], c.sql)
		ids := inTurn(t, sessions, newSeed)
		for _, id := range ids {
			require.GreaterOrEqual(t, id, drawn+10)
			require.Zero(t, (id-ids[0])%10, ids)
		}
	}
}

// oneAlterDealsTwice changes two sequences by one statement.
func oneAlterDealsTwice(t *testing.T, sessions []*pgx.Conn) {
	t.Helper()
	const table = "DROP TABLE seeds; CREATE TABLE seeds (other int GENERATED ALWAYS AS IDENTITY, id int GENERATED ALWAYS AS IDENTITY)"
	for option, want := range map[string][]int64{"INCREMENT 2": {1, 3, 5, 7, 9, 11, 13, 15}, "MAXVALUE 1000": {1, 2, 3, 4, 5, 6, 7, 8}} {
		sendEach(t, sessions[0], table, fmt.Sprintf("ALTER TABLE seeds ALTER other SET %s, ALTER id SET %[1]s", option))
		require.Equal(t, want, inTurn(t, sessions, newSeed), option)
	}
}

// otherAltersDealNothing alters a temporary table by a statement whose escapes hide which sequences it may be about.
func otherAltersDealNothing(t *testing.T, db *pgx.Conn) {
	t.Helper()
	const file = "SELECT pg_relation_filenode('bystander_id_seq')"
	sendEach(t, db, "CREATE TABLE bystander (id int GENERATED ALWAYS AS IDENTITY)", "CREATE TEMPORARY TABLE scratch ()")
	before := one[uint32](t, db, file)
	sendEach(t, db, "BEGIN", "INSERT INTO bystander DEFAULT VALUES", `ALTER TABLE scratch ADD U&"\0076" int`, "COMMIT")
	require.Equal(t, before, one[uint32](t, db, file))
}

// cyclesUseTheirRange draws more than a sixteenth of a range, and most of it at once.
func cyclesUseTheirRange(t *testing.T, sessions []*pgx.Conn) {
	t.Helper()
	const next = "SELECT nextval('round')"
	sendEach(t, sessions[0], "CREATE SEQUENCE round MAXVALUE 100 CYCLE")
	require.Equal(t, []int64{1, 2, 3, 4, 5, 6, 7, 8}, inTurn(t, sessions, next))
	sendEach(t, sessions[1], next+" FROM generate_series(1, 88)")
	require.Equal(t, []int64{97, 98, 99, 100, 1, 2, 3, 4}, inTurn(t, sessions, next))
	sendEach(t, sessions[2], "SELECT setval('round', 2)")
	require.EqualValues(t, 3, one[int64](t, sessions[0], next))
	sendEach(t, sessions[1], "BEGIN", next+" FROM generate_series(1, 90)", "ROLLBACK")
	require.EqualValues(t, 94, one[int64](t, sessions[0], next), "after most of the range was rolled back")
	sendEach(t, sessions[0], "DROP SEQUENCE round")
}

func TestFirstIDsStayUniqueWhateverFails(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{})
	owner := c.Node(2).Connect()
	execAll(t, owner, seedsTable, "CREATE SEQUENCE pool INCREMENT 50; CREATE SEQUENCE counted; CREATE SEQUENCE alone; CREATE SEQUENCE narrowed")
	require.Equal(t, []int64{1, 2}, draws(t, owner, "SELECT nextval('counted')", 2))
	require.EqualValues(t, 1, one[int64](t, owner, "SELECT nextval('alone')"))

	// The owner is cut off in a bulk load, and after draws of which no other node knows.
	sendEach(t, owner, "BEGIN", fmt.Sprintf(manySeeds, 5000), "SELECT nextval('pool'), nextval('narrowed')")
	other := c.Node(1).Connect()
	sendEach(t, other, "CREATE SEQUENCE held", "BEGIN", "SELECT nextval('held')")
	behindHead := one[int64](t, owner, "SELECT nextval('held')")
	sendEach(t, other, "ROLLBACK")
	c.Partition("2/1,3")
	retried(t, other, "CREATE SEQUENCE meanwhile")
	execSQL(t, other, "ALTER SEQUENCE held INCREMENT 50")
	require.GreaterOrEqual(t, one[int64](t, other, "SELECT nextval('held')"), behindHead+50)
	execSQL(t, other, "ALTER SEQUENCE narrowed MAXVALUE 1000 RESTART")
	require.Greater(t, one[int64](t, other, newSeed), int64(5000))
	require.Greater(t, one[int64](t, other, "SELECT nextval('pool')"), int64(50))
	require.EqualValues(t, 1, one[int64](t, c.Node(3).Connect(), "SELECT nextval('meanwhile')"))
	counted := one[int64](t, other, "SELECT nextval('counted')")
	require.Greater(t, counted, int64(2))
	c.Heal()
	c.WaitOnline()
	require.Error(t, sendOnce(t, owner, "COMMIT"))
	owner = c.Node(2).Connect()
	require.Greater(t, one[int64](t, owner, "SELECT nextval('counted')"), counted)
	require.EqualValues(t, 2, one[int64](t, owner, "SELECT nextval('meanwhile')"))
	require.EqualValues(t, 1, one[int64](t, owner, "SELECT nextval('narrowed')"))

	// Both owners crash, node 1 in a transaction that it cannot commit.
	execAll(t, other, "TRUNCATE seeds RESTART IDENTITY", fmt.Sprintf(manySeeds, 500))
	sendEach(t, other, "BEGIN", fmt.Sprintf(manySeeds, 5000))
	for _, id := range []int{1, 2} {
		c.Node(id).Kill()
		retried(t, c.Node(3).Connect(), fmt.Sprintf(manySeeds, 100))
		c.Node(id).Start()
		c.WaitOnline()
	}
	for _, n := range c.Nodes() {
		db := n.Connect()
		highest := one[int64](t, db, "SELECT max(id) FROM seeds")
		require.Greater(t, one[int64](t, db, newSeed), highest)
		execSQL(t, db, fmt.Sprintf(manySeeds, 100))
	}
	require.Greater(t, one[int64](t, c.Node(2).Connect(), "SELECT nextval('alone')"), int64(1))
	requireOnAll(t, c, "0", "SELECT ("+seedsTwice+")::text")
	requireVerified(t, c)
}
