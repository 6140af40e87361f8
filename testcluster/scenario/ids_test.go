package scenario

import (
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/sql/schema"
	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

const newOrder = "INSERT INTO orders DEFAULT VALUES RETURNING id"

// inTurn has the nodes draw with sql, several times each and in no rising order, and gives what they got.
func inTurn(t *testing.T, sessions []*pgx.Conn, sql string) (ids []int64) {
	t.Helper()
	for _, i := range []int{2, 2, 2, 0, 1, 1, 0, 2} {
		ids = append(ids, one[int64](t, sessions[i], sql))
	}
	return ids
}

func TestIDsAscend(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	execAll(t, c.Node(1).Connect(), "CREATE ROLE app LOGIN; GRANT CREATE ON SCHEMA public TO app; GRANT SET ON PARAMETER track_activities TO app")
	var sessions []*pgx.Conn
	for _, n := range c.Nodes() {
		sessions = append(sessions, connectAs(t, n, "app", nil, nil))
	}
	execSQL(t, sessions[0], `CREATE TABLE orders (id bigserial PRIMARY KEY); CREATE TABLE lines (id int GENERATED ALWAYS AS IDENTITY);
		CREATE SEQUENCE "Bare one"; CREATE SEQUENCE down INCREMENT -3; CREATE SEQUENCE late; CREATE SEQUENCE cached CACHE 1000000;
		CREATE UNLOGGED SEQUENCE unlogged; CREATE SEQUENCE viewed; CREATE VIEW next_viewed AS SELECT nextval('viewed');
		CREATE FUNCTION reset(bigint) RETURNS bigint LANGUAGE sql AS 'SELECT setval(''orders_id_seq'', $1)'; CREATE TABLE numbered (n bigint);
		CREATE FUNCTION number() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM nextval(''late''); RETURN NULL; END';
		CREATE CONSTRAINT TRIGGER number AFTER INSERT ON numbered INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION number()`)
	for range 2 { // in the first values, and beyond them
		for _, sql := range []string{newOrder, "INSERT INTO lines DEFAULT VALUES RETURNING id", `SELECT nextval('"Bare one"')`,
			"SELECT -nextval('down')", "TABLE next_viewed", "SELECT max(nextval('unlogged')) FROM generate_series(1, 100)"} {
			require.IsIncreasing(t, inTurn(t, sessions, sql), sql)
		}
		execSQL(t, sessions[2], `SELECT nextval(s) FROM unnest('{orders_id_seq,lines_id_seq,"\"Bare one\"",down,viewed,late}'::regclass[]) s, generate_series(1, 1100)`)
	}

	execSQL(t, sessions[2], "INSERT INTO orders SELECT FROM generate_series(1, 5000)")
	const notBehind = "SELECT (last_value >= (SELECT max(id) FROM orders))::text FROM pg_sequences WHERE sequencename = 'orders_id_seq'"
	requireOnAll(t, c, "true", notBehind)
	execAll(t, sessions[0], "INSERT INTO orders VALUES (200000)", "SELECT setval('orders_id_seq', max(id)) FROM orders")
	requireOnAll(t, c, "true", notBehind)

	execSQL(t, sessions[1], "SELECT reset(400003)") // of the class of node 3
	require.EqualValues(t, 2, one[int64](t, sessions[1], newOrder)%16)

	outOfClass(t, sessions)

	for range 5 { // each worker follows it more than once
		for _, db := range sessions {
			execSQL(t, db, "DISCARD SEQUENCES; SELECT nextval('cached')")
		}
	}
	sendEach(t, sessions[2], "BEGIN", "INSERT INTO orders SELECT FROM generate_series(1, 100)", "DISCARD SEQUENCES", "COMMIT")
	requireOnAll(t, c, "true", notBehind)

	late := one[int64](t, sessions[2], "SELECT nextval('late')")
	execSQL(t, sessions[2], "SELECT nextval('late') FROM generate_series(1, 9); DISCARD SEQUENCES")
	require.Greater(t, one[int64](t, sessions[0], "SELECT nextval('late')"), late+8*16)

	execSQL(t, sessions[2], "INSERT INTO numbered SELECT generate_series(1, 10)")
	require.Greater(t, one[int64](t, sessions[0], "SELECT nextval('late')"), one[int64](t, sessions[2], "SELECT currval('late')"), "drawn by a deferred trigger")

	newSequencesCount(t, sessions)
	headsAllowNarrowBounds(t, sessions)
	newIncrementSparesDrawnValues(t, sessions)
	oneAlterDealsTwice(t, sessions)
	cyclesUseTheirRange(t, sessions)
	headsFireNoEventTrigger(t, c.Node(1).Connect(), sessions)
	headsEndWithoutErrors(t, sessions)
	aHeldHeadSlowsFewCommits(t, c.Node(1).Connect(), sessions[0])
	sequencesMoveByEffect(t, sessions)
	smallSequence(t, sessions)
	sharedDrawsAreTold(t, c, sessions)
	ticketsTakeTurns(t, c)
	setvalWarnsIfPeersStayAhead(t, c.Node(1), sessions[1])
	otherAltersDealNothing(t, c.Node(1).Connect())
	idsByEveryWay(t, c)
	idsOfTenants(t, c)
	idsAfterChanges(t, c)

	altering := c.Node(1).Connect()
	sendEach(t, sessions[0], "SELECT pg_stat_force_next_flush()", "BEGIN", "SELECT nextval('down')", "ROLLBACK")
	sendEach(t, altering, "BEGIN", "ALTER SEQUENCE down RESTART")
	execSQL(t, sessions[0], newOrder) // does not wait for a sequence that only its last transaction has used
	sendEach(t, altering, "ROLLBACK")

	execAll(t, sessions[0], "SET mtm.sequence_mode = step", "CREATE SEQUENCE stepping")
	require.Equal(t, []int64{3, 19, 35, 1, 2, 18, 17, 51}, inTurn(t, sessions, "SELECT nextval('stepping')"))

	for range 2 { // PostgreSQL would log only the first of these steps by itself
		execSQL(t, sessions[1], "INSERT INTO lines SELECT FROM generate_series(1, 500)")
	}
	c.Node(1).Kill()
	execSQL(t, sessions[1], "INSERT INTO orders SELECT FROM generate_series(1, 100)")
	missed := one[int64](t, sessions[1], newOrder)
	c.Node(1).Start()
	c.WaitOnline()
	require.True(t, one[bool](t, c.Node(1).Connect(), "SELECT nextval('lines_id_seq') > max(id) FROM lines"), "after a crash")
	require.Greater(t, one[int64](t, c.Node(1).Connect(), newOrder), missed, "after recovery")
	requireVerified(t, c)
}

// outOfClass has setval() in a function put node 2 into the class of node 3. Whichever commits first, no value is committed twice.
func outOfClass(t *testing.T, sessions []*pgx.Conn) {
	t.Helper()
	const next = "SELECT nextval('orders_id_seq')"
	for _, order := range [][]*pgx.Conn{{sessions[1], sessions[2]}, {sessions[2], sessions[1]}} {
		sendEach(t, sessions[1], "BEGIN", fmt.Sprintf("SELECT reset(%d)", one[int64](t, sessions[2], next)), "ROLLBACK", "BEGIN")
		sendEach(t, sessions[2], "BEGIN")
		require.Equal(t, one[int64](t, sessions[1], next), one[int64](t, sessions[2], next))
		sendEach(t, sessions[1], "SELECT setval('orders_id_seq', currval('orders_id_seq') + 100)")
		sendEach(t, order[1], "SET LOCAL application_name = 'mtm_apply'")
		require.Equal(t, "40001", sqlState(sendOnce(t, order[0], "COMMIT")))
		sendEach(t, order[1], "COMMIT")
	}
	require.EqualValues(t, 2, one[int64](t, sessions[1], next)%16)
}

// smallSequence draws from one that has no room for a class of each node.
func smallSequence(t *testing.T, sessions []*pgx.Conn) {
	t.Helper()
	const next = "SELECT nextval('tiny')"
	execSQL(t, sessions[0], "CREATE SEQUENCE tiny MAXVALUE 15")
	require.Equal(t, []int64{1, 2, 3, 4, 5, 6, 7, 8}, inTurn(t, sessions, next))
	for _, db := range sessions[:2] {
		sendEach(t, db, "BEGIN")
		require.Equal(t, 9, one[int](t, db, next))
	}
	first, second := sendAside(t, sessions[0], "COMMIT"), sendAside(t, sessions[1], "COMMIT")
	require.ElementsMatch(t, []string{"", "40001"}, []string{sqlState(<-first), sqlState(<-second)})
	require.Equal(t, 10, one[int](t, sessions[0], next))

	sendEach(t, sessions[0], "CREATE TABLE tiny_values (n int)", "BEGIN", "INSERT INTO tiny_values "+next)
	sendEach(t, sessions[1], "SET track_activities = off", "BEGIN", next) // so it is never long work, and loses
	sendEach(t, sessions[0], "PREPARE TRANSACTION 'tiny'")
	sendEach(t, sessions[1], "ROLLBACK", "RESET track_activities")
	require.Equal(t, 12, one[int](t, sessions[1], next), "all nodes have followed the prepared transaction")
	sendEach(t, sessions[0], "COMMIT PREPARED 'tiny'")
	for _, db := range sessions[:2] { // these draws look like mere reads
		sendEach(t, db, "BEGIN", "INSERT INTO tiny_values "+next, "TABLE pg_sequences", "DISCARD SEQUENCES")
	}
	first, second = sendAside(t, sessions[0], "COMMIT"), sendAside(t, sessions[1], "COMMIT")
	require.Contains(t, []string{sqlState(<-first), sqlState(<-second)}, "40001")

	const cached = "SELECT nextval('tiny_cached')"
	sendEach(t, sessions[0], "CREATE SEQUENCE tiny_cached MAXVALUE 15 CACHE 2", "BEGIN", cached, "ROLLBACK")
	require.Equal(t, []int{3, 4, 5}, []int{one[int](t, sessions[1], cached), one[int](t, sessions[1], cached), one[int](t, sessions[0], cached)})
}

// oneWriter is a cluster with route leader, and what its last commit has got.
type oneWriter struct {
	t       *testing.T
	c       *testcluster.Cluster
	id, xid int64
}

// goesOn checks that a session through that node is served by one of leaders, and gets the next id and a later transaction ID. It then uses up
// more transaction IDs than the other nodes do by applying.
func (w *oneWriter) goesOn(through int, leaders ...int) {
	w.t.Helper()
	var db *pgx.Conn
	await(w.t, w.c, "a session", func() (err error) {
		db, err = w.c.Node(through).ConnectErr(w.t.Context())
		return err
	})
	defer func() { _ = db.Close(w.t.Context()) }()
	leader := servedBy(w.t, db)
	require.Contains(w.t, leaders, leader)
	for range 2 {
		got := one[[]int64](w.t, db, "INSERT INTO orders DEFAULT VALUES RETURNING ARRAY[id, pg_current_xact_id()::text::bigint]")
		require.Equal(w.t, w.id+1, got[0])
		require.Greater(w.t, got[1], w.xid)
		w.id, w.xid = got[0], got[1]
		execSQL(w.t, w.c.Node(leader).ConnectPg(), "DO $$ BEGIN FOR i IN 1..3000 LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$")
	}
}

func followsCycle(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	const last = "SELECT last_value::text FROM round"
	for _, want := range []string{"60", "20"} {
		execVisiting(t, c.Node(1), "SELECT nextval('round') FROM generate_series(1, 60)")
		require.Equal(t, want, one[string](t, c.Node(2).ConnectPg(), last))
	}
	follower := c.Node(2).ConnectPg()
	sendEach(t, follower, "BEGIN READ WRITE", "SELECT mtm.follow_drawn('round', 99, false)", "ROLLBACK")
	require.Equal(t, "20", one[string](t, follower, last), "a transaction that is applied late")
}

// setsBackInUse has setval go backwards while another transaction uses the sequence. It neither waits for that, nor takes the followers along.
func setsBackInUse(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	user := c.Node(1).Connect()
	sendEach(t, user, "SELECT setval('busy', 50)", "BEGIN", "SELECT nextval('busy')")
	execVisiting(t, c.Node(1), "SELECT setval('busy', 10)")
	require.Equal(t, 11, one[int](t, user, "SELECT nextval('busy')"))
	sendEach(t, user, "COMMIT")
	require.Equal(t, 50, one[int](t, c.Node(2).ConnectPg(), "SELECT last_value FROM busy"))

	local := connectAs(t, c.Node(2), "postgres", map[string]string{"mtm.route": "local"}, nil)
	require.Equal(t, "55000", sqlState(sendOnce(t, local, "SELECT setval('busy', 3, false)")))
	sendEach(t, local, "BEGIN", "TABLE pg_sequences")
	sendEach(t, user, "SELECT setval('busy', 9)", "BEGIN", "SELECT setval('busy', 7)", "PREPARE TRANSACTION 'set'", "SELECT nextval('busy')", "COMMIT PREPARED 'set'")
	require.Equal(t, 50, one[int](t, local, "SELECT last_value FROM busy"), "nor a reader there")
	sendEach(t, local, "COMMIT")

	sendEach(t, user, `CREATE TABLE events (tag text);
		CREATE FUNCTION note() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.events VALUES (tg_tag); END';
		CREATE EVENT TRIGGER note ON ddl_command_end WHEN TAG IN ('ALTER SEQUENCE') EXECUTE FUNCTION note(); ALTER EVENT TRIGGER note ENABLE ALWAYS`,
		"SELECT setval('busy', 5)", "DROP EVENT TRIGGER note")
	require.Zero(t, one[int](t, c.Node(2).ConnectPg(), "SELECT count(*) FROM events"))

	sendEach(t, user, "SELECT setval('busy', 1000)", "ALTER SEQUENCE busy INCREMENT 50")
	require.GreaterOrEqual(t, one[int](t, user, "SELECT nextval('busy')"), 1050)
}

func TestOneWriter(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Route: schema.RouteLeader})
	w := &oneWriter{t: t, c: c}
	require.Equal(t, "route is leader\n", operate(t, c, "route"))
	operate(t, c, "switchover", "1") // a node that starts late is not the first leader
	execVisiting(t, c.Node(2), "CREATE TABLE orders (id serial PRIMARY KEY); CREATE SEQUENCE pools INCREMENT 50; "+
		"CREATE UNLOGGED SEQUENCE unlogged; CREATE SEQUENCE round MAXVALUE 100 CYCLE; CREATE SEQUENCE busy; CREATE SEQUENCE back START 100")
	var pool int64 // an application keeps the ids below it
	visit(t, c.Node(1), func(db *pgx.Conn) {
		sendEach(t, db, "BEGIN")
		pool = one[int64](t, db, "SELECT nextval('pools')")
		sendEach(t, db, "ROLLBACK")
	})
	w.goesOn(2, 1)

	w.id = 1000
	execVisiting(t, c.Node(3), "SELECT setval('orders_id_seq', 5000)")
	execVisiting(t, c.Node(3), "SELECT setval('orders_id_seq', 1001, false)")
	unlogged := one[int64](t, c.Node(1).Connect(), "SELECT nextval('unlogged')")
	followsCycle(t, c)
	setsBackInUse(t, c)
	execAll(t, c.Node(1).Connect(), "CREATE UNLOGGED TABLE staged (id serial); CREATE UNLOGGED TABLE empty (id serial); CREATE SEQUENCE wide INCREMENT 5",
		"INSERT INTO staged SELECT FROM generate_series(1, 3)", "SELECT nextval('wide')",
		"CREATE SEQUENCE unused INCREMENT 5; CREATE SEQUENCE owned OWNED BY staged.id", "SELECT nextval('owned')",
		"ALTER TABLE empty SET LOGGED", "ALTER SEQUENCE wide INCREMENT 1", "ALTER SEQUENCE unused INCREMENT 1")
	execAll(t, c.Node(1).Connect(), importSchema, "SELECT resync(900, true)", "SELECT resync(70, false)", "CREATE TABLE countries (id serial)",
		"INSERT INTO countries SELECT FROM generate_series(1, 2000); ALTER SEQUENCE countries_id_seq INCREMENT 50")
	undone := drawDenseInVain(t, c)
	operate(t, c, "switchover", "2")
	w.goesOn(1, 2)
	undone.requireNotRepeated(t, c)
	require.Equal(t, 70, one[int](t, c.Node(1).Connect(), newImported), "set back in a function")
	require.GreaterOrEqual(t, one[int](t, c.Node(1).Connect(), "SELECT nextval('countries_id_seq')"), 2050, "drawn and altered at once")
	execAll(t, c.Node(1).Connect(), "ALTER TABLE staged SET LOGGED")                                                          // on a node that has not drawn
	for sequence, first := range map[string]int{"staged_id_seq": 35, "empty_id_seq": 1, "wide": 2, "unused": 1, "owned": 2} { // they step no more
		got := one[[]int](t, c.Node(1).Connect(), "SELECT array_agg(nextval('"+sequence+"')) FROM generate_series(1, 2)")
		require.Equal(t, []int{first, first + 1}, got, sequence)
	}
	require.NotEqual(t, pool, one[int64](t, c.Node(1).Connect(), "SELECT nextval('pools')"))
	require.NotEqual(t, unlogged, one[int64](t, c.Node(1).Connect(), "SELECT nextval('unlogged')"))

	lost := drawAndRollBack(t, c.Node(1).Connect(), "SELECT nextval('vain')")
	c.Node(2).KillMtmd()
	w.goesOn(3, 1, 3) // whichever passes the transaction IDs first
	require.Equal(t, lost+1, one[int](t, c.Node(3).Connect(), "SELECT nextval('vain')"), "rolled back before the leader failed")
	execVisiting(t, c.Node(3), "SELECT setval('back', 15)")
	c.Node(2).StartMtmd()
	c.WaitOnline()
	require.Equal(t, 15, one[int](t, c.Node(2).ConnectPg(), "SELECT last_value FROM back"), "set back in its absence")

	added, err := c.Dev().AddNode(t.Context(), devcluster.AddOptions{})
	require.NoError(t, err)
	c.WaitOnline()
	await(t, c, "the new node can lead", func() error {
		if out, code := mtmctl(t, "switchover", fmt.Sprint(added), "--dev", c.Dev().Dir()); code != 0 {
			return errors.New(out)
		}
		return nil
	})
	w.id = one[int64](t, c.Node(added).ConnectPg(), "SELECT last_value FROM orders_id_seq")
	require.GreaterOrEqual(t, w.id, int64(1004))
	w.goesOn(2, added)

	leavingLeaderTells(t, c, added)

	aside := connectAs(t, c.Node(3), "postgres", map[string]string{"mtm.route": "local"}, nil)
	require.Equal(t, 3, servedBy(t, aside))
	require.Equal(t, "55000", sqlState(sendOnce(t, aside, newOrder)), "the leader would give its id again")

	require.Equal(t, "route is local\n", operate(t, c, "route", "local"))
	require.Equal(t, 2, servedBy(t, c.Node(2).Connect()))
	requireVerified(t, c)
}
