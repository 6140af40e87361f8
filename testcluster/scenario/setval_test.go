package scenario

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

const (
	importSchema = `CREATE TABLE imported (id serial PRIMARY KEY /* mtm.set_sequence( */); CREATE TABLE imports (last int);
		CREATE FUNCTION resync(bigint, boolean) RETURNS bigint LANGUAGE sql AS 'SELECT pg_catalog.setval(''imported_id_seq'', $1, $2)';
		CREATE FUNCTION imported() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM resync(NEW.last, true); RETURN NULL; END';
		CREATE TRIGGER imported AFTER INSERT ON imports FOR EACH ROW EXECUTE FUNCTION imported()`
	newImported = "INSERT INTO imported DEFAULT VALUES RETURNING id"
)

// sequencesMoveByEffect sets and alters a sequence of each mode that all nodes draw from.
func sequencesMoveByEffect(t *testing.T, sessions []*pgx.Conn) {
	t.Helper()
	for _, mode := range []string{"ascending", "step", "monotonic", "block"} {
		execAll(t, sessions[0], "SET mtm.sequence_mode = "+mode, importSchema, "RESET mtm.sequence_mode")
		execSQL(t, sessions[2], "SELECT resync(3, false)") // where that node starts anyway
		require.GreaterOrEqual(t, one[int](t, sessions[0], newImported), 3, mode)
		for i, form := range []string{
			"SELECT resync(%d, true)", "SELECT resync(%d + 1, false)", "SELECT resync(%d + 16, false)", "INSERT INTO imports VALUES (%d)",
			"SELECT resync(%d, true), nextval('imported_id_seq')", "SELECT resync(%d + 1, true), nextval('imported_id_seq')",
			"BEGIN; DO $$ BEGIN PERFORM setval('imported_id_seq', %d + 1, false); END $$; COMMIT",
			"DO $$ BEGIN EXECUTE 'SELECT set' || 'val(''imported_id_seq'', %d)'; END $$",
		} {
			past := 160000*(i+1) + 1 + i%3 // in the class of the node that sets it
			repeated(t, func() error { return errOf(sessions[i%3].Exec(t.Context(), fmt.Sprintf(form, past))) })
			for turn := range sessions { // that node comes last
				node := (i + 1 + turn) % 3
				id := one[int](t, sessions[node], newImported)
				require.Greater(t, id, past, "%s: %s", mode, form)
				require.True(t, mode == "block" || id%16 == node+1, "%s: %s: node %d gave %d", mode, form, node+1, id)
			}
		}
		if mode != "block" { // the rollback leaves node 1 in the class of node 2, which counts on
			last := one[int](t, sessions[1], newImported)
			sendEach(t, sessions[0], "BEGIN", fmt.Sprintf("SELECT resync(%d, true)", last), "ROLLBACK")
			const next = "SELECT nextval('imported_id_seq')"
			require.NotEqual(t, one[int](t, sessions[1], next), one[int](t, sessions[0], next), mode)
			setWhileInUse(t, sessions, last+1600)
			noValueTwiceWithoutKey(t, sessions, mode)
		}
		poolsLieApart(t, sessions, mode)
		execSQL(t, sessions[0], "DROP TABLE imported, imports; DROP FUNCTION resync, imported")
	}

	execAll(t, sessions[1], "CREATE SEQUENCE daily MAXVALUE 99 CYCLE; CREATE FUNCTION new_day() RETURNS bigint RETURN setval('daily', 1, false)")
	for _, reset := range []string{"DO $$ BEGIN PERFORM setval('daily', 1, false); END $$", "SELECT new_day()"} {
		execAll(t, sessions[1], "SELECT nextval('daily')", reset)
		require.Equal(t, 1, one[int](t, sessions[2], "SELECT nextval('daily')"), reset)
	}
	require.Equal(t, "22003", stateOf(t, sessions[1], "SELECT setval('daily', 100)"))

	execAll(t, sessions[1], "CREATE SEQUENCE raised", "DO $$ BEGIN PERFORM setval('raised', 1000); ALTER SEQUENCE raised MINVALUE 1000 START 1000; END $$")
	require.Greater(t, one[int](t, sessions[0], "SELECT nextval('raised')"), 1000)

	for i, draw := range []string{"INSERT INTO newer0 DEFAULT VALUES", "SELECT nextval('newer1_id_seq')"} {
		sendEach(t, sessions[0], "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT 1")
		execSQL(t, sessions[1], fmt.Sprintf("CREATE TABLE newer%d (id serial)", i))
		sendEach(t, sessions[0], draw)
		require.ErrorContains(t, errOf(sessions[0].Exec(t.Context(), "COMMIT")), "newer than the snapshot", draw)
	}
}

// setvalWarnsIfPeersStayAhead resets a counter on node 1, and then follows the warning's hint. peer is a session on node 2.
func setvalWarnsIfPeersStayAhead(t *testing.T, n *testcluster.Node, peer *pgx.Conn) {
	t.Helper()
	var warnings []string
	db := connectAs(t, n, "app", nil, func(n *pgconn.Notice) { warnings = append(warnings, n.Severity+": "+n.Message) })
	for _, mode := range []string{"ascending", "step", "monotonic", "block"} {
		for _, sign := range []int{1, -1} {
			warnings = nil
			set := func(v int, called bool) {
				execSQL(t, db, fmt.Sprintf("SELECT setval('ticket', %d, %t)", sign*v, called))
			}
			nextOnPeer := func() int { return sign * one[int](t, peer, "SELECT nextval('ticket')") }
			execAll(t, db, "SET mtm.sequence_mode = "+mode, fmt.Sprintf("CREATE SEQUENCE ticket INCREMENT %d", sign))
			set(1, false)
			set(1000, true)
			set(1000, true)
			set(sign*one[int](t, db, "SELECT nextval('ticket')"), true)
			require.Equal(t, "22003", stateOf(t, db, "SELECT setval('ticket', 0)"))
			require.Empty(t, warnings, "%s by %d: none of these goes back", mode, sign)

			set(1, false)
			if mode == "block" || mode == "ascending" {
				require.Empty(t, warnings)
			} else {
				require.Equal(t, []string{"WARNING: setval sets sequence public.ticket back only on this node"}, warnings, "%s by %d", mode, sign)
				require.Greater(t, nextOnPeer(), 1000, mode)
				execSQL(t, db, "ALTER SEQUENCE ticket RESTART")
			}
			require.Less(t, nextOnPeer(), 1000, "%s by %d", mode, sign)
			repeated(t, func() error { return errOf(db.Exec(t.Context(), "DROP SEQUENCE ticket")) })
		}
	}
}

// noValueTwiceWithoutKey has node 1 draw in the class of node 2, which commits the same value first if it may.
func noValueTwiceWithoutKey(t *testing.T, sessions []*pgx.Conn, mode string) {
	t.Helper()
	const set, insert = "PERFORM setval('keyless_id_seq', max(id)) FROM keyless;", "INSERT INTO keyless DEFAULT VALUES;"
	execAll(t, sessions[0], "SET mtm.sequence_mode = "+mode, "CREATE TABLE keyless (id serial)", "RESET mtm.sequence_mode", insert) // node 2 is not the first to draw
	execSQL(t, sessions[0], "SELECT setval('keyless_id_seq', 1601)")                                                                // beyond the first values
	for _, code := range []string{set + insert, set + insert + set, set + "INSERT INTO keyless SELECT FROM generate_series(1, 33);"} {
		do := "DO $$ BEGIN " + code + " END $$"
		execAll(t, sessions[1], "DELETE FROM keyless", insert)
		sendEach(t, sessions[0], "BEGIN", do)
		sendEach(t, sessions[1], "BEGIN", insert)
		second, first := errOf(sessions[1].Exec(t.Context(), "COMMIT")), errOf(sessions[0].Exec(t.Context(), "UPDATE keyless SET id = id; COMMIT"))
		require.NotEqual(t, first == nil, second == nil, "%s: %s: %v, %v", mode, code, first, second)
		require.ErrorContains(t, errors.Join(first, second), "40001")
		execAll(t, sessions[0], do)
		execAll(t, sessions[1], insert)
		require.Zero(t, one[int](t, sessions[2], "SELECT count(*) - count(DISTINCT id) FROM keyless"), "%s: %s", mode, code)
	}
	for _, end := range []string{"COMMIT", "UPDATE keyless SET id = id; COMMIT"} {
		execAll(t, sessions[1], "DELETE FROM keyless", insert)
		sendEach(t, sessions[0], "BEGIN", "DO $$ BEGIN "+set+insert+"PERFORM setval('keyless_id_seq', lastval() + 15); END $$")
		execAll(t, sessions[1], insert)
		require.ErrorContains(t, errOf(sessions[0].Exec(t.Context(), end)), "40001", "%s: set back into its class: %s", mode, end)
	}
	// Values may repeat on purpose beside a setval.
	sendEach(t, sessions[0], "BEGIN", "INSERT INTO keyless TABLE keyless", "DO $$ BEGIN "+set+" END $$", "COMMIT")
	if repeat := "DO $$ BEGIN INSERT INTO keyless TABLE keyless;" + set + insert + " END $$"; mode == "ascending" {
		execSQL(t, sessions[1], insert)
		sendEach(t, sessions[0], "BEGIN", repeat, "COMMIT")
	}
	execSQL(t, sessions[0], "DROP TABLE keyless")
}

// poolsLieApart widens the increment while another node is ahead.
func poolsLieApart(t *testing.T, sessions []*pgx.Conn, mode string) {
	t.Helper()
	execSQL(t, sessions[2], "INSERT INTO imported SELECT FROM generate_series(1, 100)")
	repeated(t, func() error {
		return errOf(sessions[0].Exec(t.Context(), "ALTER SEQUENCE imported_id_seq INCREMENT 50"))
	})
	values := []int{one[int](t, sessions[0], "SELECT max(id) FROM imported")}
	for _, db := range sessions {
		values = append(values, one[int](t, db, "SELECT nextval('imported_id_seq')"))
	}
	slices.Sort(values[1:])
	for i, v := range values[1:] {
		require.GreaterOrEqual(t, v-values[i], 50, "%s: %v", mode, values)
	}
}

// setWhileInUse has node 1 set values of node 2's class, from v on, while a transaction there has drawn.
func setWhileInUse(t *testing.T, sessions []*pgx.Conn, v int) {
	t.Helper()
	sendEach(t, sessions[1], "BEGIN", newImported)
	sendEach(t, sessions[0], "BEGIN", fmt.Sprintf("DO $$ BEGIN PERFORM setval('imported_id_seq', %d); END $$", v), newImported, "COMMIT",
		"BEGIN", fmt.Sprintf("SELECT resync(%d, true)", v+160), "COMMIT")
	sendEach(t, sessions[1], "COMMIT")

	sendEach(t, sessions[0], "BEGIN", fmt.Sprintf("SELECT resync(%d, true)", v+320))
	id := one[int](t, sessions[0], newImported)
	sendEach(t, sessions[0], "COMMIT")
	require.Equal(t, id, one[int](t, sessions[0], "DELETE FROM imported WHERE id = currval('imported_id_seq') RETURNING id"))
}
