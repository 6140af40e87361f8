package gateway

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/testutil/testsize"
)

// polling has ways to read a slot. The sequence counts the runs of a statement.
const polling = `set search_path = fx, public; create sequence runs;
	create view feed as select count(*)::int n from pg_logical_slot_get_changes('feed', null, null);
	create function poll() returns int language plpgsql stable as 'begin return (table fx.feed); end';
	create function atomic() returns int stable return (select count(*) from pg_replication_slot_advance('feed', pg_current_wal_lsn()));
	create function polls() returns trigger language plpgsql as 'begin perform fx.poll(); return new; end';
	create table polled (a int); create trigger polls before insert on polled for each row execute function polls();
	create table defaulted (a int, b int default poll());
	create domain polling as int check (poll() >= 0);
	create function plus(int, int) returns int language sql stable as 'select $1 + fx.poll()';
	create operator <+> (function = plus, leftarg = int, rightarg = int);
	create function exports() returns int language plpgsql as $$ begin copy (select where false) to program 'true'; return 1; end $$;
	create function counts(name text) returns int language plpgsql as $$ begin execute format('select %L', name); return 1; end $$;
	create view draws as select n, nextval('runs') from feed;
	create table sink (a int);
	create sequence other; create table orders (id serial, a int); create table lines (id serial, a int, b int default currval('other'));
	create function numbers() returns int language plpgsql as $$ begin perform nextval('fx.other'); return currval('fx.other'); end $$;
	create function orders() returns int language plpgsql as $$ begin insert into fx.orders (a) values (1); return lastval(); end $$;
	create function names() returns int language plpgsql as $$ begin insert into fx.orders (id) values (1); return lastval(); end $$;
	create function resets() returns int language sql as $$ select setval('fx.other', 1)::int $$;
	create function claims() returns int language plpgsql as 'begin perform pg_advisory_lock(5); if false then perform pg_advisory_unlock(5); end if; return 1; end';
	reset search_path`

func TestWhatNoRollbackUndoesRunsOnce(t *testing.T) {
	h := start(t, func(c *Config) { c.slowStatement = time.Minute }) // a slow one would run once more
	h.run(t, hiddenCode, "drop schema fx cascade")
	h.run(t, polling, "select")
	h.run(t, "create extension dblink schema fx", "select")
	h.run(t, "select pg_create_logical_replication_slot('feed', 'test_decoding')", "select pg_drop_replication_slot('feed')")
	runs := func() int {
		return h.direct(t, "select nextval(seqrelid) / seqincrement from pg_sequence where seqrelid = 'fx.runs'::regclass")
	}
	const insert = "insert into sink select nextval('runs') "
	for script, want := range map[string]int{
		insert + "+ count(*) from pg_logical_slot_get_changes('feed', null, null)":             1,
		insert + `+ count(*) from U&"pg_logical_slot_g\0065t_changes"/**/('feed', null, null)`: 1,
		insert + "+ n from feed":                                 1,
		insert + "+ poll()":                                      1,
		insert + "+ atomic()":                                    1,
		insert + "::int <+> 1":                                   1,
		insert + "::polling":                                     1,
		insert + "+ exports()":                                   1,
		insert + "from run('select')":                            1,
		insert + "from pg_stat_reset_single_table_counters(0)":   1,
		insert + "from pg_logical_emit_message(false, 'a', 'b')": 1,
		insert + "from pg_advisory_lock_shared(1)":               1,
		insert + "from dblink_exec('" + directURL("postgres") + "', 'reset all')": 1,
		"insert into polled select nextval('runs')":                               1,
		"insert into defaulted select nextval('runs')":                            1,
		"do $$ begin " + insert + "+ poll(); end $$":                              1,
		"prepare p as " + insert + "+ poll()|execute p":                           1,
		"create temp view mine as table feed|" + insert + "+ n from mine":         1,
		insert + "+ currval('runs')":                                              1,
		insert + "+ lastval()":                                                    1,
		insert + "+ names()":                                                      1,
		insert + "+ resets()":                                                     1,
		insert + "+ claims()":                                                     1,
		"select setseed(0)|" + insert + "+ random()":                              1,
		"set seed = 0|" + insert + "+ random()":                                   1,
		"select nextval('other')|insert into lines (a) values (nextval('runs'))":  1,
		"select nextval('orders_id_seq')|insert into orders (a) values (nextval('runs') + currval(pg_get_serial_sequence('orders', 'id')))": 1,
		"prepare q as " + insert + "+ lastval()|execute q": 1,

		"select nextval('other')|" + insert + "+ currval('other')":                                        2,
		"select nextval('orders_id_seq')|" + insert + "+ currval(pg_get_serial_sequence('orders', 'id'))": 2,
		insert + "+ orders()":                                   2,
		insert + "+ numbers()":                                  2,
		"select setseed(0)|" + insert:                           2,
		insert + "+ quiet() + counts('x') + random()":           2,
		insert + "+ count(*) from polled":                       2,
		insert + "from pg_logical_emit_message(true, 'a', 'b')": 2,
	} {
		for _, extended := range []bool{false, true} {
			before := runs()
			if err := h.playLosing(t, script, extended); want == 1 {
				require.Equal(t, "40001", code(err), "%s: %v", script, err)
			} else {
				require.NoError(t, err, script)
			}
			require.Equal(t, want, runs()-before-1, script)
		}
	}

	for script, want := range map[string]string{
		"insert into orders (a) values (1); insert into sink values (currval('orders_id_seq'))":                                    "",
		"insert into orders default values; insert into orders (a) values (currval(pg_get_serial_sequence('orders', 'id')))":       "",
		"select nextval('other')|insert into sink (a) values (1); insert into orders (a) values (lastval())":                       "40001",
		"select nextval('other')|insert into orders (a) values (1); insert into sink values (currval('other') + nextval('other'))": "40001",
	} {
		require.Equal(t, want, code(h.playLosing(t, script, false)), script)
	}

	require.NoError(t, h.play(t, "table draws", false))
	require.Zero(t, h.Stats().Repeated, "the guard has stopped a read of the slot")

	for range 2 { // the second run of a text would hold a permit, and be cancelled if it took long
		before := runs()
		h.fake.refusePermit(1, mtm.NotOnline(mtm.StatusIsolated, "cut off"))
		require.Error(t, h.play(t, insert+"- poll()", false))
		require.Equal(t, 1, runs()-before-1, "it ran before it asked for a permit")
	}
}

const setters = `set search_path = fx, public;
	create function enter() returns void language plpgsql as $$ begin set app.tenant = 'f'; perform set_config('TimeZone', 'Asia/Tokyo', false); end $$;
	create function enters() returns trigger language plpgsql as 'begin perform fx.enter(); return new; end';
	create table entered (a int); create constraint trigger enters after insert on entered initially deferred for each row execute function enters();
	reset search_path`

// settingSession is a session with settings of its own. state tells all that a test may change, as PostgreSQL and the client know it.
func (h *harness) settingSession(t *testing.T, extended bool) (conn *pgx.Conn, run func(script string) error, state func() string) {
	conn = h.connect(t, pgx.QueryExecModeSimpleProtocol)
	run = func(script string) (err error) {
		for sql := range strings.SplitSeq(script, "|") {
			if err != nil {
				break
			} else if extended && !strings.Contains(sql, ";") {
				err = conn.PgConn().ExecParams(bg, sql, nil, nil, nil, nil).Read().Err
			} else {
				err = execIn(conn)(sql)
			}
		}
		return err
	}
	require.NoError(t, run("set search_path = fx, public|set app.tenant = 'é, ''a'''|set time zone 'Europe/Rome'|set role scrammer"))
	return conn, run, func() (all string) {
		for _, name := range []string{"TimeZone", "session_authorization", "is_superuser", "client_encoding", "application_name"} {
			all += conn.PgConn().ParameterStatus(name) + " "
		}
		var inside string
		require.NoError(t, conn.QueryRow(bg, `select concat(current_user, session_user, current_setting('app.tenant'), current_setting('app.new2', true),
			current_setting('default_transaction_read_only'), (select string_agg(setting, ' ') from pg_settings where name !~ '^plpgsql'))`).Scan(&inside))
		return all + inside
	}
}

func TestFailedCommitLeavesNoSetting(t *testing.T) {
	testsize.Long(t)
	h, _ := withHiddenCode(t)
	h.run(t, setters, "select")
	const write = "insert into keyless values (1)|"
	for set, named := range map[string]bool{
		"set app.tenant = 'b'": true, `set /* local */ session "App" . new2 to 1`: true, "reset app.tenant": true, "reset all": true,
		"set role plainer": true, "reset role": true, "set log_statement = 'ddl'|set session authorization plainer": true,
		"set time zone 'UTC'|set schema 'public'|set application_name = 'x'":         true,
		"set local app.tenant = 'l'|set app.tenant = 's'":                            true,
		"set session characteristics as transaction isolation level repeatable read": true,
		"set /**/ default_transaction_read_only to/**/on":                            true,
		"select set_config('app.new2', 'b', false)":                                  true,
		"select enter()": true, "insert into entered values (1)": true, "do 'begin execute ''set work_mem = 77''; end'": true,

		"select set_config(lower('app.tenant'), 'b', false)": false, "select run('set role plainer')": false,
		"update pg_settings set setting = '77' where name = 'work_mem'": false,
	} {
		for _, extended := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, extended %t", set, extended), func(t *testing.T) {
				conn, run, state := h.settingSession(t, extended)
				before, held := state(), h.heldOpen()
				for _, script := range []string{"begin|" + write + set + "|commit", strings.ReplaceAll(write+set, "|", ";")} {
					h.fake.lose(100)
					require.Equal(t, "40001", code(run(script)))
					require.Equal(t, before, state(), script)
				}
				require.Equal(t, named, h.heldOpen() == held, "it was prepared")

				require.Equal(t, "40001", code(run("begin isolation level serializable|"+write+set+"|commit")))
				if require.Equal(t, !named, conn.IsClosed()); !named {
					return
				}
				require.Equal(t, before, state())
				h.fake.lose(0)
				require.NoError(t, run("begin|"+write+set+"|commit"))
				require.NotEqual(t, before, state())
			})
		}
	}

	for _, earlier := range []string{"begin; set app.new2 = 'kept'; commit;", "select run('set app.new2 = kept')|"} {
		conn, run, _ := h.settingSession(t, false)
		h.fake.lose(1)
		require.Equal(t, "40001", code(run(earlier+"begin; set app.new2 = 'lost'; insert into keyless values (1); commit")))
		var value string
		require.NoError(t, conn.QueryRow(bg, "show app.new2").Scan(&value))
		require.Equal(t, "kept", value, earlier)
	}

	ours, err := h.loggedSession(t)("begin|set local app.tenant = 1|select set_config(lower('a.b'), '', true)|" + write + "commit|select 1")
	require.NoError(t, err)
	require.Equal(t, []string{"emit", "once"}, ours, "local settings cost nothing")
}

// The gateway changes these for some of its own queries.
func TestFailedCommitRestoresPlannerSettings(t *testing.T) {
	h, _ := withHiddenCode(t)
	_, run, state := h.settingSession(t, false)
	require.NoError(t, run("set jit = on|set enable_nestloop = off"))
	before := state()
	h.fake.lose(1)
	require.Equal(t, "40001", code(run("begin|set jit = off|set enable_nestloop = on|insert into keyless values (1)|commit")))
	require.Equal(t, before, state())
}
