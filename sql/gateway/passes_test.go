package gateway

import (
	"fmt"
	"net"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
)

// listening opens a session that hands each notice to hear.
func listening(t *testing.T, url string, hear func(*pgconn.Notice)) *pgx.Conn {
	conf, err := pgx.ParseConfig(url)
	require.NoError(t, err)
	conf.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { hear(n) }
	conn, err := pgx.ConnectConfig(bg, conf)
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close(bg) })
	return conn
}

func TestMessagesOfAnySize(t *testing.T) {
	testsize.Long(t)
	h := start(t)
	fresh(t, h)
	notice := 0
	conn := listening(t, h.url("postgres"), func(n *pgconn.Notice) { notice = len(n.Message) })

	var rows []string
	var args []any
	for i := range 65535 {
		rows, args = append(rows, fmt.Sprintf("($%d::int)", i+1)), append(args, i)
	}
	tag, err := conn.Exec(bg, "insert into t (id) select count(*) from (values "+strings.Join(rows, ",")+") v", args...)
	require.NoError(t, err)
	require.Equal(t, "INSERT 0 1", tag.String())
	require.Equal(t, 65535, h.direct(t, "select id from t"))

	for _, sql := range []string{"select repeat('x', 2000000)::uuid", "insert into t values (1, repeat('x', 2000000)::uuid)"} {
		var failed *pgconn.PgError
		require.ErrorAs(t, execIn(conn)(sql), &failed)
		require.Equal(t, "22P02", failed.Code)
		require.Greater(t, len(failed.Message), 2000000)
	}

	mustExec(t, conn)("do $$ begin raise notice '%', repeat('x', 17000000); end $$")
	require.Equal(t, 17000000, notice)

	r := dialRaw(t, h.addr).login()
	length := uint32(h.direct(t, "select 'textlen'::regproc::int"))
	r.send(&pgproto3.FunctionCall{Function: length, Arguments: [][]byte{[]byte(strings.Repeat("x", 17000000))}})
	require.Equal(t, []string{"FunctionCallResponse", "ReadyForQuery I"}, r.until("ReadyForQuery"))
}

func TestNoticesComeWhileTheirStatementRuns(t *testing.T) {
	h := start(t)
	h.run(t, `create function waits() returns int language plpgsql as $$ begin
		raise notice 'waiting'; perform pg_advisory_xact_lock_shared(27); insert into t values (1, 'x'); return 1; end $$`, "drop function waits")
	holder := listening(t, directURL("postgres"), func(*pgconn.Notice) {})
	for _, sql := range []string{"select waits()", "do $$ begin perform waits(); end $$", "select 1; select waits()"} {
		for _, extended := range []bool{false, !strings.Contains(sql, "1;")} {
			fresh(t, h)
			h.fake.lose(1) // it is run again
			mustExec(t, holder)("select pg_advisory_lock(27)")
			heard := 0
			conn := listening(t, h.url("postgres")+"&statement_timeout=1min", func(*pgconn.Notice) {
				heard++
				mustExec(t, holder)("select pg_advisory_unlock_all()")
			})
			if extended {
				require.NoError(t, conn.PgConn().ExecParams(bg, sql, nil, nil, nil, nil).Read().Err, sql)
			} else {
				mustExec(t, conn)(sql)
			}
			require.Equal(t, 1, heard, sql)
			require.Equal(t, 1, h.direct(t, "select count(*) from t"))
		}
	}
}

func TestDeferredErrorFollowsTheRows(t *testing.T) {
	h := start(t)
	fresh(t, h)
	h.run(t, `create table loud (id int);
		create function shouts() returns trigger language plpgsql as $$ begin raise notice '%', repeat('x', 20000); raise 'refused'; end $$;
		create constraint trigger shouts after insert on loud initially deferred for each row execute function shouts()`,
		"drop table loud; drop function shouts")
	stock := dialRaw(t, net.JoinHostPort("127.0.0.1", strconv.Itoa(pg.Port))).login()
	through := dialRaw(t, h.addr).login()
	const insert = "insert into child values (1, 99) returning id"
	for i, messages := range [][]pgproto3.FrontendMessage{
		{&pgproto3.Query{String: insert}},
		{&pgproto3.Query{String: "select 1; " + insert}},
		{&pgproto3.Query{String: "create table never (a int); " + insert}},
		{&pgproto3.Query{String: "insert into child select i, 99 from generate_series(1, 2000) i returning id"}},
		{&pgproto3.Query{String: "insert into loud values (1) returning id"}},
		append(pbe(insert), sync_),
		{parse("s", insert), &pgproto3.Bind{PreparedStatement: "s"}, execute, &pgproto3.Close{ObjectType: 'S', Name: "s"}, sync_},
		append(append(pbe("select 1"), pbe(insert)...), sync_),
	} {
		for range 2 { // the second time PREPARE TRANSACTION goes out with the statement
			stock.send(messages...)
			want := stock.until("ReadyForQuery")
			require.Contains(t, want, "DataRow")
			through.send(messages...)
			require.Equal(t, want, through.until("ReadyForQuery"), i)
		}
	}
}
