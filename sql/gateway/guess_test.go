package gateway

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"
)

// harmlessCode has several ways to inner_one(), which only reads until a test replaces it behind the gateway's back.
const harmlessCode = `set search_path = fx, public;
	create function inner_one() returns int language plpgsql stable as 'begin return 1; end';
	create function outer_one() returns int language plpgsql stable as 'begin return fx.inner_one(); end';
	create function passes(int, int) returns bool language plpgsql stable as 'begin return fx.inner_one() = 1; end';
	create view ones as select outer_one();
	create operator ### (function = passes, leftarg = int, rightarg = int);
	create domain checked as int check (passes(value, 1));
	create type mood as enum ('x');
	create function number(mood) returns int language plpgsql stable as 'begin return fx.inner_one(); end';
	create cast (mood as int) with function number(mood);
	create table guarded as select 1 as a; alter table guarded enable row level security; create policy p on guarded using (passes(a, a));
	grant usage on schema fx to plainer; grant select on guarded to plainer;
	create table deferring (a int);
	create function adds() returns trigger language plpgsql as 'begin perform public.writes(); return new; end';
	create constraint trigger adds after insert on deferring initially deferred for each row execute function adds();
	reset search_path`

var guessed = []string{"guess", "only_read", "commit"}

func withHarmlessCode(t *testing.T) (h *harness, replace func(body string)) {
	h, _ = withHiddenCode(t)
	_, err := h.fake.pool.Exec(bg, harmlessCode)
	require.NoError(t, err)
	require.NoError(t, h.play(t, "table ones", false)) // the gateway reads the catalog, for the last time
	return h, func(body string) {
		fresh(t, h)
		_, err := h.fake.pool.Exec(bg, "create or replace function fx.inner_one() returns int language plpgsql volatile security definer as $$ begin "+
			body+"; return 1; end $$")
		require.NoError(t, err)
	}
}

func TestOnlyBlocksThatSeemToReadAreGuessed(t *testing.T) {
	h, _ := withHarmlessCode(t)
	for block, want := range map[string]bool{
		"":                                  true,
		"table t|":                          true,
		"table ones|select 1 ### 1|":        true,
		"set local app.tenant = 1|table t|": true,
		"select set_config('app.tenant', '1', true)|table t|": true,
		"savepoint a|table t|rollback to a|":                  true,
		"declare c cursor for table t|fetch c|":               true,

		"declare c cursor with hold for table t|": false,
		"select from t for share|":                false,
		"update t set v = 'x' where false|":       false,
		"select quiet()|":                         false,
		"select nextval('seq')|":                  false,
		"select pg_advisory_xact_lock(1)|":        false,
		"select pg_notify('x', '')|":              false,
		"notify x|":                               false,
		"select lo_unlink(lo_create(0))|":         false,
		"lock t|":                                 false,
		"create temp table x ()|":                 false,
		"do 'begin end'|":                         false,
	} {
		ours, err := h.loggedSession(t)("begin|" + block + "commit")
		require.NoError(t, err, block)
		if want {
			require.Equal(t, guessed, ours, block)
		} else {
			require.NotContains(t, ours, "guess", block)
		}
	}
	ours, err := h.loggedSession(t)("begin|table t|commit and chain|insert into t values (1, 'x')|rollback")
	require.NoError(t, err)
	require.NotContains(t, ours, "guess")
}

func TestAWrongGuessCommitsOnAllNodes(t *testing.T) {
	h, replace := withHarmlessCode(t)
	commits := func(script string) {
		t.Helper()
		fresh(t, h)
		before := h.Stats()
		ours, err := h.loggedSession(t)("begin|" + script + "|commit")
		require.NoError(t, err, script)
		require.Equal(t, guessed[:2], ours[:2], script)
		require.Equal(t, before.Prepared+1, h.Stats().Prepared, script)
		require.Equal(t, before.PlainCommits, h.Stats().PlainCommits, script)
		require.Equal(t, 1, h.direct(t, "select count(*) from t"), script)
	}
	replace("perform public.writes()")
	for _, script := range []string{
		"select outer_one()", "table ones", "select 1 ### 1", "select 1::checked", "select 'x'::mood::int", "set local role plainer|table guarded|set local role none",
		"savepoint _mtm_guess|table ones",
	} {
		commits(script + "|table t")
	}
	replace("insert into fx.deferring values (1)")
	commits("table ones|table t")
}

func TestAWrongGuessIsInvisibleInEachProtocol(t *testing.T) {
	h, replace := withHarmlessCode(t)
	type ms = []pgproto3.FrontendMessage
	query := func(text string) ms { return ms{&pgproto3.Query{String: text}} }
	batch := func(texts ...string) ms { return append(pbe(texts...), sync_) }
	const read = "select ones.* from fx.ones left join t on false"
	for name, units := range map[string][]ms{
		"queries":   {query("begin"), query(read), query("commit"), query("select 1")},
		"one query": {query("begin;" + read + "; commit; select 1")},
		"batches":   {batch("begin"), batch(read), batch("commit"), batch("select 1")},
		"pipeline":  {batch("begin", read, "commit", "select 1")},
	} {
		answers := func(body string, prepared int64) (told []string) {
			replace(body)
			r, before := dialRaw(t, h.addr).login(), h.Stats().Prepared
			for _, unit := range units {
				told = append(told, r.ask(unit)...)
			}
			require.EqualValues(t, prepared, h.Stats().Prepared-before, name)
			require.EqualValues(t, prepared, h.direct(t, "select count(*) from t"), name)
			return told
		}
		told := answers("null", 0)
		require.Contains(t, told, "CommandComplete COMMIT", name)
		require.NotContains(t, fmt.Sprint(told), "ErrorResponse", name)
		require.Equal(t, told, answers("perform public.writes()", 1), name)
	}
}

func TestAWrongGuessLetsNoCursorWrite(t *testing.T) {
	h, replace := withHarmlessCode(t)
	replace("execute 'declare c cursor with hold for select public.writes()'")
	ours, err := h.loggedSession(t)("begin|table ones|commit")
	require.Equal(t, guessed[:2], ours[:2])
	require.Equal(t, "25006", code(err))
	require.Zero(t, h.direct(t, "select count(*) from t"))
}

func TestAWrongGuessIsNotRepeatedAtOnce(t *testing.T) {
	h, _ := withHarmlessCode(t)
	run := h.loggedSession(t)
	ours, err := run(strings.Repeat("begin|select pg_current_xact_id()|commit|", 3) + "select 1")
	require.NoError(t, err)
	require.Equal(t, 1, strings.Count(fmt.Sprint(ours), "only_read"), ours)
}

// TestAFailedCheckCommitsNothing has the check fail for another reason than a wrong guess.
func TestAFailedCheckCommitsNothing(t *testing.T) {
	h, replace := withHarmlessCode(t)
	run := h.loggedSession(t)
	const block = "begin|table ones|table t|commit"
	_, err := run(block)
	require.NoError(t, err)
	replace("perform public.writes(); if exists (select from pg_prepared_statements where name = '_mtm_only_read') and " +
		"current_setting('app.once', true) = 'on' then execute 'deallocate _mtm_only_read'; end if")
	_, err = run("begin|set local app.once = on|table ones|commit")
	require.Equal(t, "26000", code(err))
	require.Zero(t, h.direct(t, "select count(*) from t"))
	_, err = run(block)
	require.NoError(t, err)
	require.EqualValues(t, 1, h.Stats().Prepared)
}

// TestAFailedBindIsNoWrongGuess: the client's error has the SQLSTATE of the check.
func TestAFailedBindIsNoWrongGuess(t *testing.T) {
	h, _ := withHarmlessCode(t)
	r := dialRaw(t, h.addr).login()
	r.ask(append(pbe("begin", "table t"), sync_))
	r.send(&pgproto3.Parse{Query: "commit", ParameterOIDs: []uint32{23}}, &pgproto3.Bind{Parameters: [][]byte{[]byte("x")}}, execute, sync_)
	require.Equal(t, []string{"ParseComplete", "ErrorResponse 22P02", "ReadyForQuery E"}, r.until("ReadyForQuery"))
}
