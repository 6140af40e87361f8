package gateway

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"
)

// sharedStateSQL is a digest of what must not change from an unreplicated database.
const sharedStateSQL = `select hashtext(string_agg(line, ' ' order by line)) from (
	select r::text from pg_authid r where rolname like 'shared%'
	union all select m::text from pg_auth_members m where roleid::regrole::text like 'shared%'
	union all select s::text from pg_db_role_setting s where setdatabase = 0 and setrole::regrole::text like 'shared%'
		or setdatabase = (select oid from pg_database where datname = 'shared_main')
	union all select concat(datname, datdba, datacl, datallowconn) from pg_database where datname like 'shared_main%'
	union all select description from pg_shdescription where description like 'shared%'
	union all select parname || paracl::text from pg_parameter_acl where parname like 'shared.%') l (line)`

// unreplicatedSession is that of an ordinary role, which may manage other roles and owns both databases.
func unreplicatedSession(t *testing.T) (*harness, *pgx.Conn) {
	h := start(t, func(c *Config) { c.Database = "shared_main" })
	h.run(t, "create role shared_manager login createrole createdb", "drop role shared_manager")
	h.run(t, "set role shared_manager; create role shared_user; create role shared_group; create role shared_spare; grant shared_group to shared_user; "+
		"grant shared_user to shared_manager; alter role shared_user set work_mem = '5MB'; comment on role shared_user is 'shared'; reset role",
		"drop role shared_user, shared_group, shared_spare")
	h.run(t, "grant set on parameter shared.option to shared_manager with grant option", "revoke all on parameter shared.option from shared_manager cascade")
	h.run(t, "create database shared_main owner shared_manager", "drop database shared_main with (force)")
	h.run(t, "grant connect on database shared_main to shared_user", "select")
	h.run(t, "select pg_replication_origin_create('mtm_database_' || oid) from pg_database where datname = 'shared_main'",
		"select pg_replication_origin_drop('mtm_database_' || oid) from pg_database where datname = 'shared_main'")
	h.run(t, "create database shared_local owner shared_manager", "drop database shared_local with (force)")
	conn, err := pgx.Connect(bg, "postgres://shared_manager@"+h.addr+"/shared_local?sslmode=disable")
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close(bg) })
	mustExec(t, conn)(`create function run(sql text) returns int language plpgsql as 'begin execute sql; return 1; end';
		create table commands (sql text check (run(sql) = 1))`)
	return h, conn
}

func TestSharedChangesInAnotherDatabaseFail(t *testing.T) {
	h, conn := unreplicatedSession(t)
	session, before := conn.PgConn(), h.direct(t, sharedStateSQL)
	simple := func(text string) error { return session.Exec(bg, text).Close() }
	extended := func(text string) error { return session.ExecParams(bg, text, nil, nil, nil, nil).Read().Err }
	for _, change := range []string{
		"create role shared_new", "drop role shared_spare", "alter role shared_user password $p$x$p$", "alter role shared_user rename to shared_other",
		"grant shared_group to shared_spare", "revoke shared_group from shared_user", "alter role shared_user set work_mem = 99",
		"alter role shared_user reset all", "alter role shared_user in database shared_main set work_mem = 99", "comment on role shared_user is null",
		"drop owned by shared_user", "revoke connect on database shared_main from shared_user", "alter database shared_main set work_mem = 99",
		"grant set on parameter shared.option to shared_user",
	} {
		call := "select run('" + change + "')"
		for _, text := range []string{change, "do 'begin " + change + "; end'", call} {
			require.ErrorContains(t, simple(text), "0A000", text)
			require.ErrorContains(t, extended(text), "0A000", text)
		}
		for _, text := range []string{"begin; " + call + "; commit", call + "; set work_mem = 99 -- end", "begin; " + call + "; savepoint s"} {
			require.ErrorContains(t, simple(text), "0A000", text)
			require.NoError(t, simple("commit"))
		}
		_, err := session.CopyFrom(bg, strings.NewReader(change+"\n"), "copy commands from stdin")
		require.ErrorContains(t, err, "0A000", change)
	}
	for _, change := range []string{"rename to shared_main2", "allow_connections false"} {
		require.ErrorContains(t, simple("select run('alter database shared_' || 'main "+change+"')"), "0A000", change)
	}
	require.ErrorContains(t, simple("do 'begin create role shared_new; commit; end'"), "0A000")
	require.Equal(t, before, h.direct(t, sharedStateSQL))

	results, err := session.Exec(bg, "drop role shared_spare").ReadAll()
	require.ErrorContains(t, err, "not replicated")
	for _, r := range results {
		require.Empty(t, r.CommandTag.String(), "the statement must not seem to have succeeded")
	}
	mustExec(t, conn)("begin; savepoint s")
	require.Error(t, extended("create role shared_new"))
	for _, text := range []string{
		"rollback to s", "insert into commands values ('select')", "commit", "vacuum commands", "create index concurrently on commands (sql)",
		"do 'begin insert into commands values (''select''); commit; end'", "create database shared_scratch", "alter database shared_scratch set work_mem = 99",
		"grant connect on database shared_scratch to shared_user", "drop database shared_scratch", "alter database shared_local set work_mem = 99",
		"alter role shared_user in database shared_local set work_mem = 99",
	} {
		require.NoError(t, simple(text), text)
	}
}

// TestChecksAreInvisible compares the messages that a client gets in an unreplicated database with those of PostgreSQL itself.
func TestChecksAreInvisible(t *testing.T) {
	_, through := unreplicatedSession(t)
	direct, err := pgconn.Connect(bg, strings.Replace(directURL("shared_manager"), "/postgres?", "/shared_local?", 1))
	require.NoError(t, err)
	defer func() { _ = direct.Close(bg) }()

	type messages = []pgproto3.FrontendMessage
	query := func(text string) messages { return messages{&pgproto3.Query{String: text}} }
	run := func(text string, more ...pgproto3.FrontendMessage) messages {
		return append(messages{&pgproto3.Parse{Query: text}, &pgproto3.Bind{}, &pgproto3.Describe{ObjectType: 'P'}, &pgproto3.Execute{}}, more...)
	}
	sync, row := &pgproto3.Sync{}, &pgproto3.CopyData{Data: []byte("select\n")}
	for _, sent := range []messages{
		query(""), query("select 1; select 2"), query("select 1; select 1/0; select 3"), query("create temp table t (); drop table t"),
		query("do 'begin raise notice ''hello''; end'"), query("call missing()"), query("begin; insert into commands values ('select'); commit; select 1"),
		query("select count(*) from pg_prepared_statements"), query("copy (select 1) to stdout"),
		append(query("copy commands from stdin"), row, &pgproto3.CopyDone{}),
		run("select 1", sync), run("select 1", &pgproto3.Bind{}, &pgproto3.Execute{}, sync), run("select 1/0", run("select 2", sync)...),
		run("vacuum commands", run("vacuum commands", sync)...), run("", sync),
		run("select generate_series(1, 3)", &pgproto3.Bind{}, &pgproto3.Execute{MaxRows: 2}, &pgproto3.Execute{MaxRows: 2}, &pgproto3.Close{ObjectType: 'S'}, sync),
		run("copy commands from stdin", sync, row, &pgproto3.CopyDone{}, sync), run("copy commands from stdin", sync, &pgproto3.CopyFail{}, sync),
		run("select 1", &pgproto3.Query{String: "select 2; select 3"}), run("select 1", sync),
	} {
		require.Equal(t, exchangeOn(t, direct, sent), exchangeOn(t, through.PgConn(), sent))
	}
}

// exchangeOn sends messages, and returns those that come back up to the first ReadyForQuery, without the gateway's warnings.
func exchangeOn(t *testing.T, conn *pgconn.PgConn, sent []pgproto3.FrontendMessage) (got []string) {
	for _, m := range sent {
		conn.Frontend().Send(m)
	}
	require.NoError(t, conn.Frontend().Flush())
	for {
		m, err := conn.ReceiveMessage(t.Context())
		require.NoError(t, err)
		if notice, is := m.(*pgproto3.NoticeResponse); is && notice.Code == "01000" {
			continue
		}
		raw, err := m.Encode(nil)
		require.NoError(t, err)
		got = append(got, string(raw))
		if raw[0] == 'Z' {
			return got
		}
	}
}
