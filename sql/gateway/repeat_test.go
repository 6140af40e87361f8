package gateway

import (
	"context"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

// lose has the next n commits lose against another node's.
func (f *fakeCommits) lose(n int) {
	f.mu.Lock()
	f.conflict = n
	f.mu.Unlock()
}

// loseEveryOther has every other commit lose, from the next on: what can be repeated once is done then.
func (f *fakeCommits) loseEveryOther() {
	lose := 0
	f.mu.Lock()
	defer f.mu.Unlock()
	f.onPermit = func(context.Context) error {
		lose = 1 - lose
		f.lose(lose)
		return nil
	}
}

// refusePermit refuses the nth permit from now on.
func (f *fakeCommits) refusePermit(n int, e *mtm.Error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.onPermit = func(context.Context) error {
		if n--; n == 0 {
			return e
		}
		return nil
	}
}

// TestABatchMayCloseWhatItRuns, as Elixir's driver has it, also if it must be run again.
func TestABatchMayCloseWhatItRuns(t *testing.T) {
	side := newSide(t, 1)
	defer side.close()
	for _, sql := range []string{
		"create table told (id int default 1)",
		"create function tells() returns trigger language plpgsql as $$ begin perform pg_notify('x', 'y'); return new; end $$",
		"create trigger tells before insert on told for each row execute function tells()",
	} {
		_, err := side.Exec(bg, sql)
		require.NoError(t, err)
	}
	defer side.Exec(bg, "drop table told; drop function tells") //nolint:errcheck // no test needs it
	for name, c := range map[string]struct {
		table string
		seen  bool // the node has run the text, so that PREPARE TRANSACTION goes out with it
		lose  int
	}{
		"PostgreSQL does not prepare it": {table: "told"},
		"a conflict":                     {table: "keyless", lose: 1},
		"a conflict of one that is seen": {table: "keyless", lose: 1, seen: true},
		"it loses":                       {table: "keyless", lose: 100},
		"it is seen, and loses":          {table: "keyless", lose: 100, seen: true},
	} {
		for _, stmt := range []string{"", "s"} {
			t.Run(name+" "+stmt, func(t *testing.T) {
				h := start(t)
				r := dialRaw(t, h.addr).login()
				text := "insert into " + c.table + " default values"
				if c.seen {
					r.send(append(pbe(text), sync_)...)
					r.until("ReadyForQuery")
				}
				_, err := h.fake.pool.Exec(bg, "truncate "+c.table)
				require.NoError(t, err)
				h.fake.lose(c.lose)
				r.send(parse(stmt, text), &pgproto3.Describe{ObjectType: 'S', Name: stmt}, flush)
				r.until("NoData")
				run := []pgproto3.FrontendMessage{&pgproto3.Bind{PreparedStatement: stmt}, execute,
					&pgproto3.Close{ObjectType: 'S', Name: stmt}, &pgproto3.Close{ObjectType: 'P'}, sync_}
				r.send(run...)
				if c.lose > retries {
					require.Equal(t, []string{"BindComplete", "ErrorResponse 40001", "ReadyForQuery I"}, r.until("ReadyForQuery"))
					h.fake.lose(0)
					r.send(run...) // it was not closed
				}
				require.Equal(t, []string{"BindComplete", "CommandComplete INSERT 0 1", "CloseComplete", "CloseComplete", "ReadyForQuery I"}, r.until("ReadyForQuery"))
				require.Equal(t, 1, h.direct(t, "select count(*) from "+c.table))
				r.send(run...)
				require.Equal(t, []string{"ErrorResponse 26000", "ReadyForQuery I"}, r.until("ReadyForQuery"))
			})
		}
	}
}

// TestABatchThatReplacesWhatItRan is not sent again: the new statement would run in place of the old one.
func TestABatchThatReplacesWhatItRan(t *testing.T) {
	h := startUnaware(t)
	for _, c := range []struct {
		old, next string
		lose      int
		want      []string
		rows      int
	}{
		{"insert into t values (1, 'x')", "insert into t values (2, 'x'), (3, 'x')", 0,
			[]string{"BindComplete", "CommandComplete INSERT 0 1", "ParseComplete", "BindComplete", "CommandComplete INSERT 0 2", "ReadyForQuery I"}, 3},
		{"insert into t values (1, 'x')", "insert into t values (2, 'x'), (3, 'x')", 1,
			[]string{"BindComplete", "CommandComplete INSERT 0 1", "ParseComplete", "BindComplete", "CommandComplete INSERT 0 2", "ErrorResponse 40001", "ReadyForQuery I"}, 0},
		{"select 1 where false", "select writes()", 0,
			[]string{"BindComplete", "CommandComplete SELECT 0", "ParseComplete", "BindComplete", "DataRow", "CommandComplete SELECT 1", "ReadyForQuery I"}, 1},
	} {
		fresh(t, h)
		r := dialRaw(t, h.addr).login()
		r.send(parse("", c.old), sync_)
		r.until("ReadyForQuery")
		h.fake.lose(c.lose)
		r.send(bind, execute, parse("", c.next), bind, execute, sync_)
		require.Equal(t, c.want, r.until("ReadyForQuery"))
		require.Equal(t, c.rows, h.direct(t, "select count(*) from t"))
	}
}

// TestACursorMovesOnce: it outlives its transaction, and no rollback takes it back.
func TestACursorMovesOnce(t *testing.T) {
	h := start(t)
	fresh(t, h)
	conn := h.connect(t, pgx.QueryExecModeSimpleProtocol)
	_, err := conn.Exec(bg, "declare c cursor with hold for select generate_series(1, 9)")
	require.NoError(t, err)
	for _, sql := range []string{"fetch 1 from c; insert into t values (1, 'x')", "close c; insert into t values (1, 'x')"} {
		h.fake.lose(1)
		_, err = conn.Exec(bg, sql)
		require.Equal(t, "40001", code(err), sql)
	}
	require.Zero(t, h.direct(t, "select count(*) from t"))
}

// TestClientKnowsWhatIsPrepared: a driver prepares a named statement again if it has not heard that it is there, and may not then.
func TestClientKnowsWhatIsPrepared(t *testing.T) {
	for name, c := range map[string]struct {
		seen   bool
		lose   int
		refuse int // the permit that is refused
	}{
		"it loses":                        {lose: 100},
		"it is seen, and loses":           {lose: 100, seen: true},
		"no permit":                       {refuse: 1},
		"it is seen, no permit":           {refuse: 1, seen: true},
		"no permit for the second try":    {refuse: 2, lose: 1},
		"it is seen, none for the second": {refuse: 2, lose: 1, seen: true},
	} {
		t.Run(name, func(t *testing.T) {
			h := start(t)
			r := dialRaw(t, h.addr).login()
			const text = "insert into t values (1, 'x') returning id"
			if c.seen {
				r.send(append(pbe(text), sync_)...)
				r.until("ReadyForQuery")
			}
			fresh(t, h)
			h.fake.lose(c.lose)
			h.fake.refusePermit(c.refuse, mtm.NotOnline(mtm.StatusIsolated, "cut off"))
			run := []pgproto3.FrontendMessage{parse("s", text), &pgproto3.Bind{PreparedStatement: "s"}, execute, sync_}
			r.send(run...)
			names := r.until("ReadyForQuery I")
			require.Contains(t, names[len(names)-2], "ErrorResponse")
			require.NotContains(t, names, "DataRow")
			require.NotContains(t, names, "CommandComplete INSERT 0 1", "some drivers hang up on an error behind it")
			h.fake.lose(0)
			if slices.Contains(names, "ParseComplete") {
				run = run[1:]
			}
			r.send(run...)
			require.Contains(t, r.until("ReadyForQuery"), "CommandComplete INSERT 0 1", "after %v", names)
			require.Equal(t, 1, h.direct(t, "select count(*) from t"))
		})
	}
}

// TestResetOfAPoolLeavesTheSessionFast: UNLISTEN concerns its own transaction, and after DISCARD ALL there are no temporary tables.
func TestResetOfAPoolLeavesTheSessionFast(t *testing.T) {
	h := start(t)
	fresh(t, h)
	slow := func() bool { return jobConn{h.driverOf(h.onlyPID(t))}.State().Temporary }
	conn := h.connect(t, pgx.QueryExecModeSimpleProtocol)
	exec := mustExec(t, conn)
	exec("listen x")
	exec("select pg_advisory_unlock_all(); close all; unlisten *; reset all;") // asyncpg's
	require.False(t, slow())
	exec("create temp table tmp (a int)")
	require.True(t, slow())
	exec("discard all")
	require.False(t, slow())
	// What says so in a transaction that writes is held open, also when it is run again.
	exec("listen x")
	for i, sql := range []string{"insert into t values (1, 'x'); unlisten *", "insert into t values (2, 'x'); listen x", "insert into t values (3, 'x'); notify x"} {
		h.fake.refusePermit(1, mtm.Conflict("node 2 was first"))
		exec(sql)
		require.Equal(t, i+1, h.direct(t, "select count(*) from t"))
	}
	r := dialRaw(t, h.addr).login()
	h.fake.refusePermit(1, mtm.Conflict("node 2 was first"))
	r.send(append(pbe("insert into t values (4, 'x')", "notify x"), sync_)...)
	require.NotContains(t, r.until("ReadyForQuery"), "ErrorResponse 40001")
	require.Equal(t, 4, h.direct(t, "select count(*) from t"))
	require.Zero(t, h.failures(), "PREPARE TRANSACTION was tried")
}

// TestARepeatKeepsEarlierStatements: a batch that is sent again finds the prepared statements that it found the first time.
func TestARepeatKeepsEarlierStatements(t *testing.T) {
	h := startUnaware(t)
	fresh(t, h)
	r := dialRaw(t, h.addr).login()
	r.send(parse("taken", "select 1"), sync_)
	r.until("ReadyForQuery")
	r.send(parse("new", "select writes() /* fails under the guard */"), &pgproto3.Bind{PreparedStatement: "new"}, execute, parse("taken", "select 2, 3"), sync_)
	require.Contains(t, r.until("ReadyForQuery"), "ErrorResponse 42P05")
	require.EqualValues(t, 1, h.Stats().Repeated)
	require.Zero(t, h.direct(t, "select count(*) from t"))
	r.send(&pgproto3.Bind{PreparedStatement: "taken"}, execute, sync_)
	require.Contains(t, r.until("ReadyForQuery"), "CommandComplete SELECT 1")
}
