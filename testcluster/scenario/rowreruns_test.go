package scenario

import (
	"fmt"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"
)

// These are parts of TestLockingSelectsWaitAcrossNodes.

// exchange sends messages and a Sync, and gives the first value of each row and the settings that are reported, in their order.
func (w rowWaits) exchange(messages ...pgproto3.FrontendMessage) (value string, err error) {
	conn := w.waiter.PgConn()
	for _, m := range append(messages, &pgproto3.Sync{}) {
		conn.Frontend().Send(m)
	}
	for lost := conn.Frontend().Flush(); lost == nil; {
		var m pgproto3.BackendMessage
		switch m, lost = conn.ReceiveMessage(w.Context()); m := m.(type) {
		case *pgproto3.DataRow:
			value += string(m.Values[0])
		case *pgproto3.ParameterStatus:
			value += " " + m.Value
		case *pgproto3.ErrorResponse:
			err = fmt.Errorf("%s: %s", m.Code, m.Message)
		case *pgproto3.ReadyForQuery:
			return value, err
		}
	}
	return "", fmt.Errorf("the connection is lost")
}

func executeAfterBind(w rowWaits) {
	for _, before := range []string{"BEGIN", "BEGIN; SELECT 1"} {
		sendEach(w.T, w.waiter, before)
		got, err := w.exchange(&pgproto3.Parse{Query: "SELECT n FROM counter WHERE id = $1 FOR UPDATE"},
			&pgproto3.Bind{DestinationPortal: "p", Parameters: [][]byte{[]byte("1")}})
		require.NoError(w, err)
		want := w.behind(func() error { got, err = w.exchange(&pgproto3.Execute{Portal: "p", MaxRows: 1}); return err })
		require.Equal(w, fmt.Sprint(want), got, before)
		sendEach(w.T, w.waiter, "COMMIT")
	}
}

func otherProtocol(w rowWaits) {
	sendEach(w.T, w.waiter, "PREPARE by_sql AS "+counterLock(1))
	_, err := w.exchange(&pgproto3.Parse{Name: "By parse", Query: counterLock(1)})
	require.NoError(w, err)
	for _, before := range []string{"SELECT", "BEGIN"} {
		for _, messages := range [][]pgproto3.FrontendMessage{
			{&pgproto3.Bind{PreparedStatement: "by_sql"}, &pgproto3.Execute{}},
			{&pgproto3.Parse{Query: `EXECUTE "By parse"`}, &pgproto3.Bind{}, &pgproto3.Execute{}},
		} {
			var got string
			sendEach(w.T, w.waiter, before)
			want := w.behind(func() error { got, err = w.exchange(messages...); return err })
			require.Equal(w, fmt.Sprint(want), got, before)
			sendEach(w.T, w.waiter, "COMMIT")
		}
	}
}

func reportsLastSettings(w rowWaits) {
	sendEach(w.T, w.waiter, "BEGIN")
	var got string
	n := w.behind(func() (err error) {
		got, err = w.exchange(&pgproto3.Parse{Query: "SELECT set_config('application_name', 'run' || n, true) FROM counter WHERE id = 1 FOR UPDATE"},
			&pgproto3.Bind{}, &pgproto3.Execute{})
		return err
	})
	require.Equal(w, fmt.Sprintf("run%d run%[1]d", n), got)
}

func fillsTable(w rowWaits) {
	for _, before := range []string{"SELECT", "BEGIN", "BEGIN; INSERT INTO noted VALUES (-1)"} {
		sendEach(w.T, w.waiter, before)
		want := w.behind(func() error { return sendOnce(w.T, w.waiter, "CREATE TABLE filled AS "+counterLock(1)) })
		sendEach(w.T, w.waiter, "COMMIT")
		requireOnAll(w.T, w.c, fmt.Sprint(want), "SELECT string_agg(n::text, ' ') FROM filled")
		execSQL(w, w.waiter, "DROP TABLE filled")
	}
}

func lockedBefore(w rowWaits) {
	for _, tc := range []struct{ earlier, mode string }{
		{"UPDATE counter SET n = n WHERE id = 1; UPDATE counter SET n = n WHERE id = 1", "UPDATE"},
		{"SELECT lock_counter(1)", "UPDATE"},
		{counterLock(2) + "; SELECT lock_counter(1)", "SHARE"},
		{"INSERT INTO child VALUES (1); " + counterLock(2), "KEY SHARE"},
		{"INSERT INTO counter VALUES (1) ON CONFLICT (id) DO UPDATE SET n = 0", "NO KEY UPDATE"},
	} {
		sendEach(w.T, w.holder, "BEGIN", tc.earlier, "SELECT FROM counter WHERE id = 1 FOR "+tc.mode)
		require.Equal(w, "55P03", sqlState(sendOnce(w.T, w.waiter, counterLock(1)+" NOWAIT")), tc.earlier)
		sendEach(w.T, w.holder, "ROLLBACK")
	}

	sendEach(w.T, w.holder, "BEGIN", "SAVEPOINT s", "SELECT lock_counter(1)", "ROLLBACK TO s", "INSERT INTO child VALUES (1)", counterLock(2))
	w.fails("", "SELECT FROM counter WHERE id = 1 FOR NO KEY UPDATE NOWAIT") // that lock is undone
	w.fails("55P03", counterLock(1)+" NOWAIT")                               // the foreign key's is not
}

func waiterLockedBefore(w rowWaits) {
	sendEach(w.T, w.holder, "BEGIN", counterLock(1))
	sendEach(w.T, w.waiter, "BEGIN", unseen(counterLock(1)))
	w.fails("40001", counterLock(1)+" SKIP LOCKED") // it cannot skip its own row, and must not give it

	sendEach(w.T, w.waiter, "ROLLBACK", "BEGIN", unseen(counterLock(1)))
	done := sendAside(w.T, w.waiter, counterLock(1))
	w.awaitWaiter()
	sendEach(w.T, w.holder, "ROLLBACK")
	require.NoError(w, <-done)
}

func earlierLocksLeaveRoom(w rowWaits) {
	sendEach(w.T, w.holder, "BEGIN", "SELECT FROM many WHERE id = 1 FOR UPDATE")
	sendEach(w.T, w.waiter, "BEGIN", "UPDATE many SET n = 1 WHERE id = 1") // its page is full, so the update locks the row
	w.fails("", "SELECT FROM counter WHERE id = 3 FOR NO KEY UPDATE SKIP LOCKED")
	sendEach(w.T, w.waiter, "ROLLBACK")

	sendEach(w.T, w.holder, "ROLLBACK", "BEGIN", "INSERT INTO few SELECT id FROM many", "SELECT FROM counter WHERE id = 3 FOR KEY SHARE", counterLock(1))
	w.fails("55P03", counterLock(1)+" NOWAIT")
}

func skipsMany(w rowWaits) {
	for _, table := range []string{"many", "spread"} {
		sendEach(w.T, w.holder, "BEGIN", "SELECT FROM "+table+" WHERE id <= 1000 FOR UPDATE")
		first := one[int](w, w.waiter, "SELECT nextval('runs')")
		got := one[[]int](w, w.waiter, "SELECT ARRAY[id, (SELECT nextval('runs'))] FROM "+table+" ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED")
		require.Equal(w, 1001, got[0])
		require.Less(w, (got[1]-first)/16, 30, "runs")
		sendEach(w.T, w.holder, "ROLLBACK")
	}
}

func sharePassesWaiter(w rowWaits) {
	sendEach(w.T, w.holder, "BEGIN", "SELECT FROM counter WHERE id = 1 FOR SHARE")
	done := sendAside(w.T, w.waiter, counterLock(1))
	w.awaitWaiter()
	sendEach(w.T, w.viewer, "SELECT FROM counter WHERE id = 1 FOR SHARE NOWAIT")
	sendEach(w.T, w.holder, "ROLLBACK")
	require.NoError(w, <-done)
}

func oneTimeout(w rowWaits) {
	sendEach(w.T, w.waiter, "BEGIN", "SET statement_timeout = '1h'")
	var shorter bool
	w.behind(func() error {
		return w.waiter.QueryRow(w.Context(), "SELECT current_setting('statement_timeout')::interval < '1h' FROM counter WHERE id = 1 FOR UPDATE").Scan(&shorter)
	})
	require.True(w, shorter, "the second run has what the first and the wait have left")
	require.Equal(w, "1h", one[string](w, w.waiter, "SHOW statement_timeout"))
}

func slowTable(w rowWaits) {
	execSQL(w, w.holder, `CREATE FUNCTION stall() RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
			WHILE current_setting('application_name') = 'mtm_rows' LOOP
				BEGIN PERFORM pg_sleep(60); EXCEPTION WHEN query_canceled THEN NULL; END;
			END LOOP;
			RETURN 0;
		END $$;
		CREATE TABLE stalling AS SELECT 1 AS id; CREATE INDEX ON stalling (id) WHERE id > stall()`)
	sendEach(w.T, w.holder, "BEGIN", counterLock(2))
	done := sendAside(w.T, w.waiter, "SELECT FROM stalling FOR UPDATE")
	const stalled = "SELECT count(*)::text FROM pg_stat_activity WHERE application_name = 'mtm_rows' AND wait_event = 'PgSleep' AND query_start < now() - '1s'::interval"
	direct := w.c.Node(2).ConnectPg()
	awaitRows(w.T, w.c, direct, stalled, "1")
	require.Equal(w, "55P03", sqlState(sendOnce(w.T, w.c.Node(2).Connect(), counterLock(2)+" NOWAIT")))
	require.Equal(w, "1", one[string](w, direct, stalled), "the other statement has overtaken it")
	require.NoError(w, <-done, "with a warning")
}
