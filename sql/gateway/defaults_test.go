package gateway

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"mtm/sql/gateway/internal/login"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

func openSession(t *testing.T, url string) *pgx.Conn {
	return listening(t, url, func(*pgconn.Notice) {})
}

func TestReadOnlyByDefault(t *testing.T) {
	h := start(t)
	h.run(t, "create role report login; grant all on t to report",
		"update mtm.node set guard_before = null; drop owned by report; drop role report; alter database postgres reset all")
	readOnly := func(options string) bool {
		conn := openSession(t, h.url("report")+options)
		failure := code(execIn(conn)("delete from t"))
		require.Contains(t, []string{"", "25006"}, failure)
		want := map[bool]string{true: "on", false: "off"}[failure != ""]
		require.Equal(t, want, conn.PgConn().ParameterStatus("default_transaction_read_only"))
		require.Equal(t, []string{want}, lines(t, conn, "show transaction_read_only"))
		for _, off := range []string{"set default_transaction_read_only = off", "select set_config('default_transaction_read_only', 'off', false)"} {
			mustExec(t, conn)(off)
			mustExec(t, conn)("delete from t")
			mustExec(t, conn)("reset all")
			require.Equal(t, failure, code(execIn(conn)("delete from t")))
		}
		require.NoError(t, conn.Close(bg))
		return failure != ""
	}
	require.False(t, readOnly("")) // the gateway's own connection is open from here on
	for _, step := range []struct {
		sql, options string
		want         bool
	}{
		{"alter database postgres set default_transaction_read_only = on", "", false}, // the guard
		{"update mtm.node set guard_before = 'true'", "", true},
		{"alter role report set default_transaction_read_only = off", "", false},
		{"alter role report in database postgres set default_transaction_read_only = yes", "", true},
		{"select", "&options=-c%20default_transaction_read_only%3Doff", false},
		{"select", "&default_transaction_read_only=on&options=--default-transaction-read-only%3Doff", true},
	} {
		_, err := h.fake.pool.Exec(bg, step.sql)
		require.NoError(t, err)
		require.Equal(t, step.want, readOnly(step.options), step)
	}
}

// A transaction pooler restores a session from what it was told.
func TestSettingsAreReportedAsByPostgreSQL(t *testing.T) {
	const guard = "default_transaction_read_only"
	h := start(t)
	for _, script := range []string{
		"set session characteristics as transaction read only|reset all|set G = on|discard all|set G to yes|set G to default",
		"begin|set G = on|select|commit|begin|set G = off|rollback|begin|reset G|select 1 / 0|commit",
		"set G = on; select 1 / 0|set G = nonsense|set G = on; select|set G = off",
		"select set_config('G', 'on', false)|select set_config('G', 'off', false)|select set_config('G', 'on', true)",
		"begin|select set_config('G', 'on', false)|commit|reset all",
		"begin|set local TimeZone = 'Asia/Tokyo'|set application_name = 'a'|commit|set DateStyle = SQL; select 1 / 0|set client_encoding = LATIN1|reset all",
	} {
		const unprepared = "&default_query_exec_mode=exec"
		through, direct := openSession(t, h.url("postgres")+unprepared), openSession(t, directURL("postgres")+unprepared+"&"+guard+"=off")
		for sql := range strings.SplitSeq(strings.ReplaceAll(script, "G", guard), "|") {
			require.Equal(t, code(execIn(direct)(sql)), code(execIn(through)(sql)), sql)
			for _, name := range []string{guard, "TimeZone", "application_name", "DateStyle", "client_encoding"} {
				require.Equal(t, direct.PgConn().ParameterStatus(name), through.PgConn().ParameterStatus(name), "%s after %s in %s", name, sql, script)
			}
			if direct.PgConn().TxStatus() == 'I' {
				require.Equal(t, lines(t, direct, "show transaction_read_only"), lines(t, through, "show transaction_read_only"), sql)
			}
		}
	}
}

func TestRoleNamedMtmLooksInItsSchemaLast(t *testing.T) {
	h := start(t)
	h.run(t, "create role mtm login superuser; create table public.sequences (mine int)", "drop table public.sequences; drop role mtm")
	conn := openSession(t, h.url("mtm")+"&default_query_exec_mode=exec")
	for _, sql := range []string{"select", "reset all", "discard all", "set search_path to default"} {
		mustExec(t, conn)(sql)
		mustExec(t, conn)("select mine from sequences")
		mustExec(t, conn)("select from full_identity")
	}
	mustExec(t, conn)(`alter role mtm set search_path = "$user", "a, b", public`)
	require.Equal(t, []string{`"a, b", public, "$user"`}, lines(t, openSession(t, h.url("mtm")), "show search_path"))
	require.Equal(t, []string{`x, "$user"`}, lines(t, openSession(t, h.url("mtm")+`&options=-csearch_path%3D$user,%5C%20x`), "show search_path"))
	require.Equal(t, []string{login.BuiltinSearchPath}, lines(t, openSession(t, h.url("postgres")), "show search_path"))
}

func TestHangUpReachesPostgreSQL(t *testing.T) {
	h := start(t)
	fresh(t, h)
	h.run(t, "create role checked login superuser; alter role checked set client_connection_check_interval = 50", "drop role checked")
	const set = "set client_connection_check_interval = 50"
	const running = "select count(*) from pg_stat_activity where state = 'active' and query like '%/* orphan */'"
	holder := mustExec(t, listening(t, directURL("postgres"), func(*pgconn.Notice) {}))
	holder("begin; insert into t values (4, 'in the way of the last client')")
	var clients []*raw
	for _, c := range []struct {
		user, first, sql string
		extended         bool
	}{
		{"postgres", set, "select pg_sleep(600)", false},
		{"postgres", set, "insert into t select 1, pg_sleep(600)", false},
		{"postgres", set, "insert into t select 2, pg_sleep(600)", true},
		{"checked", "begin", "insert into t select 3, pg_sleep(600)", false},
		{"postgres", "set client_connection_check_interval = 0", "insert into t select 4, pg_sleep(0)", false},
	} {
		r := dialRaw(t, h.addr)
		r.send(&pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30, Parameters: map[string]string{"user": c.user, "database": "postgres"}})
		r.until("ReadyForQuery")
		r.send(&pgproto3.Query{String: c.first})
		r.until("ReadyForQuery")
		if text := fmt.Sprintf("%s as %s /* orphan */", c.sql, string(rune('a'+len(clients)))); c.extended {
			r.send(append(pbe(text), sync_)...)
		} else {
			r.send(&pgproto3.Query{String: text})
		}
		clients = append(clients, r)
	}
	require.Eventually(t, func() bool { return h.direct(t, running) == len(clients) }, time.Minute, 5*time.Millisecond)
	for _, r := range clients {
		require.NoError(t, r.Close())
	}
	require.Eventually(t, func() bool { return h.direct(t, running) == 1 }, time.Minute, 10*time.Millisecond)
	holder("rollback")
	require.Eventually(t, func() bool { return h.Stats().Sessions == 0 && h.direct(t, running) == 0 }, time.Minute, 10*time.Millisecond)
	require.Equal(t, 4, h.direct(t, "select coalesce(sum(id), 0) from t"), "without the setting the statement is committed")
}

func TestDriverSkipsANodeThatDoesNotServe(t *testing.T) {
	h := start(t)
	url := h.url("postgres") + "&target_session_attrs=read-write"
	conn := openSession(t, url)
	h.fake.setRefuse(mtm.NotOnline(mtm.StatusIsolated, "cut off"))
	require.Equal(t, "57P03", enter(t, url))
	require.Equal(t, []string{"on"}, lines(t, conn, "show transaction_read_only"))
	h.fake.setRefuse(nil)
	require.Equal(t, []string{"off"}, lines(t, conn, "show transaction_read_only"))
}

func TestBeginInABlockSetsItsModes(t *testing.T) {
	conn := start(t).connect(t, pgx.QueryExecModeExec)
	for _, sql := range []string{"begin", "begin isolation level repeatable read"} {
		require.NoError(t, conn.PgConn().ExecParams(bg, sql, nil, nil, nil, nil).Read().Err)
	}
	require.Equal(t, []string{"repeatable read"}, lines(t, conn, "show transaction_isolation"))
}
