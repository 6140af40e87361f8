package scenario

import (
	"fmt"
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

// newSequencesCount checks that the node which first uses a new or restarted sequence gets the values of one server.
func newSequencesCount(t *testing.T, sessions []*pgx.Conn) {
	t.Helper()
	for _, c := range []struct {
		by, user int
		sql      string
		want     []int64
	}{
		{1, 1, seedsTable, []int64{1, 2, 3}},
		{2, 2, "TRUNCATE seeds RESTART IDENTITY", []int64{1, 2, 3}},
		{0, 0, "DO 'BEGIN TRUNCATE seeds RESTART IDENTITY; END'", []int64{1, 2, 3}},
		{1, 1, "ALTER SEQUENCE seeds_id_seq RESTART WITH 100", []int64{100, 101, 102}},
		{0, 2, seedsTable, []int64{1, 2, 3}},
		{2, 1, seedsTable + "; ALTER SEQUENCE seeds_id_seq AS bigint", []int64{1, 2, 3}},
		{1, 1, seedsTable + "; ALTER SEQUENCE seeds_id_seq MAXVALUE 99", []int64{1, 2, 3}},
		{2, 2, seedsTable + "; INSERT INTO seeds VALUES (57); SELECT setval('seeds_id_seq', 57)", []int64{58, 59, 60}},
		{1, 1, "DROP TABLE seeds; CREATE TABLE seeds (id smallint GENERATED ALWAYS AS IDENTITY (START 10 INCREMENT 50 CACHE 5))", []int64{10, 60, 110}},
	} {
		execSQL(t, sessions[c.by], c.sql)
		require.Equal(t, c.want, draws(t, sessions[c.user], newSeed, 3), c.sql)
		require.IsIncreasing(t, append(c.want, one[int64](t, sessions[(c.user+1)%3], newSeed), one[int64](t, sessions[(c.user+2)%3], newSeed)), c.sql)
	}
	execSQL(t, sessions[0], "CREATE SEQUENCE falling INCREMENT -1")
	require.Equal(t, []int64{-1, -2, -3}, draws(t, sessions[1], "SELECT nextval('falling')", 3))
	execSQL(t, sessions[1], "ALTER SEQUENCE falling MINVALUE -500")
	require.IsIncreasing(t, append([]int64{3}, inTurn(t, sessions, "SELECT -nextval('falling')")...))
}

// headsAllowNarrowBounds lowers bounds into the first values, behind which the other nodes stand.
func headsAllowNarrowBounds(t *testing.T, sessions []*pgx.Conn) {
	t.Helper()
	for _, by := range sessions[:2] { // the owner, and a node that is parked
		execSQL(t, sessions[0], seedsTable)
		sendEach(t, sessions[2], "BEGIN", "DO 'BEGIN INSERT INTO seeds DEFAULT VALUES; END'", "ROLLBACK")
		sendEach(t, by, "ALTER SEQUENCE seeds_id_seq MAXVALUE 1000")
		require.Equal(t, []int64{1, 2}, draws(t, by, newSeed, 2))
	}
	const high = "DROP TABLE seeds; CREATE TABLE seeds (id int GENERATED ALWAYS AS IDENTITY (START %d))"
	for _, c := range [][]string{
		{seedsTable, "ALTER SEQUENCE seeds_id_seq RESTART WITH 100", "ALTER SEQUENCE seeds_id_seq MAXVALUE 1000"},
		{fmt.Sprintf(high, 32000), "ALTER SEQUENCE seeds_id_seq AS smallint"},
		{fmt.Sprintf(high, 32000), newSeed, "ALTER TABLE seeds ALTER id TYPE int2"},
		{"DROP TABLE seeds; CREATE TABLE seeds (id bigint GENERATED ALWAYS AS IDENTITY (START 2147483000))", newSeed, "ALTER TABLE seeds ALTER id TYPE int"},
	} {
		sendEach(t, sessions[0], c...)
		require.IsIncreasing(t, inTurn(t, sessions, newSeed), c)
	}
}

// restartForgetsAnOverrun has a session whose last value is beyond the first values restart the sequence.
func restartForgetsAnOverrun(t *testing.T, sessions []*pgx.Conn) {
	t.Helper()
	sendEach(t, sessions[0], seedsTable, fmt.Sprintf(manySeeds, 3000), "TRUNCATE seeds RESTART IDENTITY")
	require.EqualValues(t, 1, one[int64](t, sessions[1], newSeed))
}

// headsFireNoEventTrigger changes the nodes' roles while a trigger forbids all DDL.
func headsFireNoEventTrigger(t *testing.T, admin *pgx.Conn, sessions []*pgx.Conn) {
	t.Helper()
	execSQL(t, sessions[0], seedsTable+"; CREATE SEQUENCE frozen")
	execAll(t, admin, "CREATE FUNCTION frozen() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN RAISE 'no DDL'; END$$",
		"CREATE EVENT TRIGGER frozen ON ddl_command_start EXECUTE FUNCTION frozen()", "ALTER EVENT TRIGGER frozen ENABLE ALWAYS")
	sendEach(t, sessions[0], fmt.Sprintf(manySeeds, 1500))
	require.Greater(t, one[int64](t, sessions[0], newSeed), int64(2048))
	sendEach(t, sessions[2], "TRUNCATE seeds RESTART IDENTITY")
	require.IsIncreasing(t, inTurn(t, sessions, newSeed))
	require.IsIncreasing(t, inTurn(t, sessions, "SELECT nextval('frozen')"))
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
	require.EqualValues(t, 2, one[int64](t, sessions[1], newSeed)%16)

	for _, first := range []int{1, 3000} { // an open transaction keeps the owner from leaving
		execSQL(t, sessions[0], seedsTable)
		sendEach(t, sessions[0], "BEGIN", fmt.Sprintf(manySeeds, first))
		sendEach(t, sessions[1], newSeed)
		foreign := one[int64](t, sessions[2], newSeed)
		sendEach(t, sessions[0], fmt.Sprintf(manySeeds, first), "COMMIT")
		require.Greater(t, one[int64](t, sessions[0], newSeed), foreign)
		require.Zero(t, one[int](t, sessions[0], seedsTwice))
	}

	// A function hides its draw from the gateway, so the owner is not asked. Whichever commits first, only one gets the value.
	execSQL(t, sessions[0], "CREATE FUNCTION hidden_seed() RETURNS void LANGUAGE plpgsql AS 'BEGIN INSERT INTO seeds DEFAULT VALUES; END'")
	overrun := fmt.Sprintf(manySeeds, 3000)
	execSQL(t, sessions[0], seedsTable)
	sendEach(t, sessions[0], "BEGIN", newSeed)
	sendEach(t, sessions[1], "SELECT hidden_seed()")
	sendEach(t, sessions[0], overrun)
	require.Equal(t, "40001", sqlState(sendOnce(t, sessions[0], "COMMIT")))
	repeated(t, func() error { return errOf(sessions[1].Exec(t.Context(), newSeed)) })
	sendEach(t, sessions[0], overrun)
	require.Zero(t, one[int](t, sessions[0], seedsTwice))
	execSQL(t, sessions[0], seedsTable)
	sendEach(t, sessions[1], "BEGIN", "SELECT hidden_seed()")
	sendEach(t, sessions[0], "BEGIN", overrun)
	require.Equal(t, "40001", sqlState(sendOnce(t, sessions[0], "COMMIT")))
	sendEach(t, sessions[1], "COMMIT")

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

func TestFirstIDsStayUniqueWhateverFails(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{})
	owner := c.Node(2).Connect()
	execAll(t, owner, seedsTable, "CREATE SEQUENCE unused; CREATE SEQUENCE counted; CREATE SEQUENCE alone; CREATE SEQUENCE narrowed")
	require.Equal(t, []int64{1, 2}, draws(t, owner, "SELECT nextval('counted')", 2))
	require.EqualValues(t, 1, one[int64](t, owner, "SELECT nextval('alone')"))

	// The owner is cut off in a bulk load, and in a draw from a sequence that another node then takes over.
	sendEach(t, owner, "BEGIN", fmt.Sprintf(manySeeds, 5000), "SELECT nextval('unused'), nextval('narrowed')")
	c.Partition("2/1,3")
	other := c.Node(1).Connect()
	retried(t, other, "CREATE SEQUENCE meanwhile")
	execSQL(t, other, "ALTER SEQUENCE narrowed MAXVALUE 1000")
	require.Equal(t, []int64{1, 2}, draws(t, other, newSeed, 2))
	require.EqualValues(t, 1, one[int64](t, other, "SELECT nextval('unused')"))
	require.EqualValues(t, 1, one[int64](t, other, "SELECT nextval('meanwhile')"))
	counted := one[int64](t, other, "SELECT nextval('counted')")
	require.Greater(t, counted, int64(2048))
	c.Heal()
	c.WaitOnline()
	require.Error(t, sendOnce(t, owner, "COMMIT"))
	owner = c.Node(2).Connect()
	require.Greater(t, one[int64](t, owner, "SELECT nextval('counted')"), counted)
	require.Greater(t, one[int64](t, owner, "SELECT nextval('unused')"), int64(2048))
	require.Greater(t, one[int64](t, owner, "SELECT nextval('meanwhile')"), int64(2048))

	// Both owners crash, node 1 after it has passed its first values in a transaction that it cannot commit.
	execSQL(t, other, fmt.Sprintf(manySeeds, 500))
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
