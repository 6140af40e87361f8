package gateway

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/sql/statement"
)

// loggedSession is a session whose statements PostgreSQL logs. run executes those that | separates, and gives the first error and
// the names of the gateway's statements that ran meanwhile; "pg_locks" for those that read that view.
func (h *harness) loggedSession(t *testing.T) (run func(script string) (ours []string, err error)) {
	conn, err := pgx.Connect(bg, h.url("postgres")+"&search_path=fx,public&log_statement=all")
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close(bg) })
	logged := func() string {
		text, err := os.ReadFile(filepath.Join(pg.Dir, "log"))
		require.NoError(t, err)
		return string(text)
	}
	executed := regexp.MustCompile(`LOG:  execute _mtm_(\w+)(.*)`)
	return func(script string) (ours []string, err error) {
		before := len(logged())
		for sql := range strings.SplitSeq(script, "|") {
			if err = conn.PgConn().ExecParams(bg, sql, nil, nil, nil, nil).Read().Err; err != nil {
				break
			}
		}
		for _, m := range executed.FindAllStringSubmatch(logged()[before:], -1) {
			if strings.Contains(m[2], "pg_locks") {
				m[1] = "pg_locks"
			}
			ours = append(ours, m[1])
		}
		return ours, err
	}
}

func TestOnlyWhoMayNotifyPaysForIt(t *testing.T) {
	h, _ := withHiddenCode(t)
	fresh(t, h)
	run := h.loggedSession(t)
	_, err := run("table t") // the gateway reads the catalog
	require.NoError(t, err)
	bystanders := func(when string) {
		for _, run := range []func(string) ([]string, error){run, h.loggedSession(t)} {
			ours, err := run("begin|insert into t select count(*), 'x' from t|update t set v = quiet()|commit")
			require.NoError(t, err, when)
			require.Equal(t, []string{"emit", "once"}, ours, when)
			ours, err = run("update t set v = 'y'")
			require.NoError(t, err, when)
			require.Equal(t, []string{"begin", "emit", "once"}, ours, when)
		}
	}
	bystanders("other tables have triggers that notify")

	_, err = run("begin isolation level serializable|update t set v = 'z'|notify x|commit")
	require.Equal(t, "0A000", code(err))
	bystanders("a serializable transaction was refused")

	// The gateway is not told of this trigger, and its source hides the statement.
	_, err = h.fake.pool.Exec(bg, `create function fx.hides() returns trigger language plpgsql as $$ begin execute 'notify' || chr(32) || 'x'; return new; end $$;
		create table fx.hiding (a int); create trigger hides before insert on fx.hiding for each row execute function fx.hides()`)
	require.NoError(t, err)
	_, err = run("begin|insert into hiding values (1)|commit")
	require.Equal(t, "0A000", code(err))
	ours, err := h.loggedSession(t)("begin|insert into hiding select 2|commit")
	require.NoError(t, err, "the table is known now")
	require.Contains(t, ours, "pg_locks")
	_, err = run("begin|insert into hiding values (1)|commit")
	require.NoError(t, err)
	ours, err = run("update t set v = 'y'")
	require.NoError(t, err)
	require.NotContains(t, ours, "pg_locks")
	run = h.loggedSession(t) // the trigger may have left temporary objects in the old one, whose commits therefore report sequences
	bystanders("a trigger's notification was refused")
}

func TestEveryWayToATriggerThatNotifiesIsFound(t *testing.T) {
	h, changed := withHiddenCode(t)
	for _, c := range []struct{ define, use string }{
		{"", "copy fired from program 'echo 1'"},
		{"", "with w as (insert into fired select 1) select 1"},
		{"", "prepare p as insert into fired select 1|execute p"},
		{"", "do $$ begin insert into fired select 1; end $$"},
		{"", "do $$ begin execute concat('insert into fi', 'red select 1'); end $$"},
		{"", "select run(concat('insert into fi', 'red select 1'))"},
		{"", "insert into fired select 1 -- " + strings.Repeat("x", statement.MaxText)},
		{"create view front as table fired", "insert into front select 1"},
		{"create function adds(int, int) returns int language sql as 'insert into fx.front select 1 returning 1'", "select adds(1, 1)"},
		{`create table first (a int); create function passes() returns trigger language plpgsql as 'begin perform fx.adds(1, 1); return new; end';
			create trigger passes after insert on first execute function passes()`, "insert into first select 1"},
		{`create table whole (a int) partition by list (a); create table part partition of whole default;
			create trigger fires before insert on part for each row execute function fires()`, "insert into whole select 1"},
		{`create table up (a int primary key); create table down (a int references up on delete cascade); insert into up values (1); insert into down values (1);
			create trigger fires after delete on down for each row execute function fires()`, "delete from up"},
		{`create table top (a int primary key); create table below (a int references top);
			create trigger fires after truncate on below execute function fires()`, "truncate top cascade"},
		{"create operator ### (function = adds, leftarg = int, rightarg = int)", "select 1 ### 1"},
	} {
		_, err := h.fake.pool.Exec(bg, "begin; set local search_path = fx;"+c.define+"; commit")
		require.NoError(t, err)
		changed()
		fresh(t, h)
		held := h.heldOpen()
		script := "begin|insert into t values (1, 'x')|" + c.use + "|commit"
		require.NoError(t, h.play(t, script, false), "%.80s", c.use)
		require.Equal(t, held+1, h.heldOpen(), "%.80s", c.use)
	}
}
