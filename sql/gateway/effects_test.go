package gateway

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
)

const hiddenCode = `create schema fx; set search_path = fx, public;
	create function tell() returns int language plpgsql as $$ begin perform pg_notify('x', ''); return 1; end $$;
	create function "Outer 2"() returns int language sql as 'select fx.tell()';
	create function parsed() returns void begin atomic select pg_notify('x', ''); end;
	create procedure says() language plpgsql as $$ begin execute format('NOTIFY %I', 'x'); end $$;
	create procedure makes() language plpgsql as $$ begin create temp table made (a int); end $$;
	create function run(sql text) returns void language plpgsql as $$ begin execute sql; end $$;
	create function quiet() returns int language plpgsql as $$ begin /* notify the user later */ return 1; end $$;
	create function fires() returns trigger language plpgsql as $$ begin perform fx.tell(); return new; end $$;
	create table fired (a int); create trigger fires before insert on fired for each row execute function fires();
	create table ruled (a int); create rule tells as on insert to ruled do also notify x;
	create table filled (a int default tell());
	create view shown as select "Outer 2"();
	create function emit() returns pg_lsn language sql as $$ select pg_logical_emit_message(true, 'outbox', 'x') $$;
	create function traps() returns int language plpgsql as $$ begin insert into t values (7, 'x'); return 1; exception when others then return 0; end $$;
	create function wraps() returns int language plpgsql stable as $$ begin return fx.traps(); end $$;
	create view trapping as select wraps(); create view above as select * from trapping;
	create function reads() returns int language sql stable as 'select * from fx.above';
	reset search_path`

// withHiddenCode starts a gateway that knows hiddenCode; changed tells it that the catalog has changed.
func withHiddenCode(t *testing.T) (h *harness, changed func()) {
	var state atomic.Int64
	h = start(t, func(c *Config) { c.Catalog = func() any { return state.Load() } })
	h.run(t, hiddenCode, "drop schema fx cascade")
	return h, func() { state.Add(1) }
}

func (h *harness) heldOpen() (n int) {
	h.fake.held.Range(func(any, any) bool { n++; return true })
	return n
}

// play runs statements that | separates in a new session, and gives the first error.
func (h *harness) play(t *testing.T, script string, extended bool) error {
	return h.playWith(t, script, extended, func() {})
}

// playLosing is play, but the first commit of the last statement loses a conflict. An earlier nextval() commits on all nodes too.
func (h *harness) playLosing(t *testing.T, script string, extended bool) error {
	return h.playWith(t, script, extended, func() { h.fake.lose(1) })
}

func (h *harness) playWith(t *testing.T, script string, extended bool, beforeLast func()) error {
	conn, err := pgx.Connect(bg, h.url("postgres")+"&search_path=fx,public")
	require.NoError(t, err)
	defer func() { require.NoError(t, conn.Close(bg)) }()
	for i, sql := range strings.Split(script, "|") {
		if i == strings.Count(script, "|") {
			beforeLast()
		}
		if extended {
			err = conn.PgConn().ExecParams(bg, sql, nil, nil, nil, nil).Read().Err
		} else {
			err = execIn(conn)(sql)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func TestWhatMayNotBePreparedIsHeldOpenTheFirstTime(t *testing.T) {
	testsize.Long(t)
	h, _ := withHiddenCode(t)
	if h.direct(t, "select count(*) from pg_available_extensions where name = 'postgres_fdw'") == 0 {
		t.Skip("postgres_fdw is not installed")
	}
	h.run(t, fmt.Sprintf(`create extension postgres_fdw; create server far foreign data wrapper postgres_fdw options (host '127.0.0.1', port '%d');
		create user mapping for postgres server far; create foreign table fx.far (a int) server far options (schema_name 'public', table_name 'keyless')`, pg.Port),
		"drop extension postgres_fdw cascade")
	const write = "begin|insert into t values (1, 'x')|"
	for script, held := range map[string]int{
		write + "select tell()":                1,
		write + `update t set v = "Outer 2"()`: 1,
		write + "select parsed()":              1,
		write + "import foreign schema public limit to (keyless) from server far into fx|drop foreign table keyless": 1,
		write + "call says()":                                                                                  1,
		write + "do $$ begin notify x; end $$":                                                                 1,
		write + "insert into fired values (1)":                                                                 1,
		write + "insert into ruled values (1)":                                                                 1,
		write + "insert into filled default values":                                                            1,
		write + "table shown":                                                                                  1,
		write + "update t set v = (select a from far)":                                                         1,
		write + "savepoint s|call makes()|rollback to s":                                                       1,
		"call makes()|" + write + "savepoint s|table made|rollback to s":                                       1,
		"prepare p as select tell()|" + write + "execute p":                                                    1,
		"select pg_advisory_lock(1)|" + write + "select pg_advisory_xact_lock(1)":                              1,
		write + "create function new() returns void language sql as 'notify x'|select new()|drop function new": 1,
		write + "select quiet() from fired|select pg_advisory_xact_lock(1)|update t set v = 'notify x;'":       0,
	} {
		for _, extended := range []bool{false, true} {
			fresh(t, h)
			before := h.heldOpen()
			require.NoError(t, h.play(t, script+"|commit", extended), script)
			require.Equal(t, held, h.heldOpen()-before, script)
			require.Equal(t, 1, h.direct(t, "select count(*) from t"), script)
		}
	}
	for range 3 {
		require.NoError(t, h.play(t, "insert into fired values (2)|update t set v = tell()", false))
	}
	require.Empty(t, h.fake.failed, "no PREPARE TRANSACTION was tried in vain")

	const script = "begin|update t set v = 'y'|select run(concat('not', 'ify x'))|commit"
	require.NoError(t, h.play(t, script, false), "dynamic SQL may do anything")
}

func TestEventTriggerThatNotifies(t *testing.T) {
	h, changed := withHiddenCode(t)
	require.NoError(t, h.play(t, "begin|create table one (a int)|select quiet()|commit", false))
	h.run(t, `create function fx.reload() returns event_trigger language plpgsql as $$ begin notify x, 'reload'; end $$;
		create event trigger reload on ddl_command_end execute function fx.reload()`, "drop event trigger reload")
	changed()
	require.NoError(t, h.play(t, "begin|drop table one|commit", false))
	require.Equal(t, 1, h.heldOpen())
}

func TestHiddenWritesAreNotLost(t *testing.T) {
	h, _ := withHiddenCode(t)
	for _, sql := range []string{"select wraps()", "table trapping", "select * from fx.above", "select reads()"} {
		fresh(t, h)
		require.NoError(t, h.play(t, sql, false))
		require.Equal(t, 1, h.direct(t, "select count(*) from t"), sql)
	}
	for _, script := range []string{"select emit()", "select pg_logical_emit_message(true, 'outbox', 'x')", "begin|select emit()|commit"} {
		before := h.Stats().Prepared
		require.NoError(t, h.play(t, script, true))
		require.Equal(t, before+1, h.Stats().Prepared, script)
	}
}

func TestTemporaryTableUsedBeforeAnErrorInASavepoint(t *testing.T) {
	h, _ := withHiddenCode(t)
	fresh(t, h)
	conn, err := pgx.Connect(bg, h.url("postgres"))
	require.NoError(t, err)
	defer func() { require.NoError(t, conn.Close(bg)) }()
	exec := execIn(conn)
	for _, sql := range []string{"create temp table made (a int)", "begin", "insert into t values (1, 'x')", "savepoint s", "table made"} {
		require.NoError(t, exec(sql), sql)
	}
	require.Equal(t, "22012", code(exec("select 1 / 0")))
	require.NoError(t, exec("rollback to s"))
	require.NoError(t, exec("commit"))
	require.Equal(t, 1, h.direct(t, "select count(*) from t"))
}
