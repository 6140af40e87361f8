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

// trapCode has a function that writes one row and traps errors, and functions that call it although they claim to read.
const trapCode = `create schema fx; set search_path = fx, public;
	create table one as select 1 as a;
	create function trap() returns int language plpgsql as $$
		begin insert into public.t values (7, 'x'); return 1; exception /* a /* nested */ comment */ when others then return 0; end $$;
	create function field(one) returns int language sql stable as 'select fx.trap()';
	create function add(int, text) returns int language sql stable as 'select fx.trap()';
	create function passes(text) returns bool language sql stable as 'select fx.trap() >= 0';
	create function only_traps(text) returns int language plpgsql stable as $$ begin return $1::int; exception when others then return 0; end $$;
	create function runs(text) returns int language plpgsql stable as $$ declare n int; begin execute $1 into n; return n; end $$;
	create table plain (a int check (a > 0), b int default trap()); insert into plain values (1, 1);
	create type mood as enum ('ok');
	create function number(mood) returns int language sql stable as 'select fx.trap()';
	reset search_path`

func TestWritesInTrapsAreKept(t *testing.T) {
	testsize.Long(t)
	var catalog atomic.Int64
	h := start(t, func(c *Config) { c.Catalog = func() any { return catalog.Load() } })
	long := strings.Repeat("f", 63)
	for name, c := range map[string]struct {
		ddl, script string
		everyRead   bool // has a block
	}{
		"field":            {script: "select o.field from one o"},
		"escaped name":     {script: `select U&"tr\0061p"()`},
		"cut name":         {ddl: "alter function field rename to " + long, script: "select o." + long + "g from one o"},
		"name at run time": {script: "select runs(concat('select fx.tr', 'ap()'))"},
		"built-in runner":  {script: "select query_to_xml(concat('select fx.tr', 'ap()'), true, true, '')"},
		"runner in a view": {ddl: "create view v as select word from ts_stat(concat('select fx.tr', 'ap()::text::tsvector'))", script: "table v"},
		"operator":         {ddl: "create operator + (function = add, leftarg = int, rightarg = text)", script: "select 1 + 'x'::text", everyRead: true},
		"cast":             {ddl: "create cast (mood as int) with function number as implicit; create table moods as select 'ok'::mood m", script: "select m + 1 from moods"},
		"built-in cast":    {ddl: "create cast (text as bool) with function passes", script: "select 'x'::text::bool", everyRead: true},
		"aggregate":        {ddl: "create aggregate total(text) (sfunc = add, stype = int)", script: "select total('x')"},
		"domain":           {ddl: "create domain checked as text check (passes(value))", script: "select 'x'::checked"},
		"default argument": {ddl: "create function id(a int default trap()) returns int language sql immutable as 'select a'", script: "select id()"},
		"policy": {
			ddl:    "alter table one enable row level security; create policy p on one using (passes('')); grant all on one, t to public; grant usage on schema fx to public",
			script: "set role pg_monitor|table one",
		},
		"sequence": {
			ddl: "create sequence s; create function drawn() returns int language plpgsql stable as " +
				"$$ begin return nextval('fx.s'); exception when others then return 0; end $$",
			script: "select fx.drawn()|insert into t values (currval('fx.s'))",
		},
		"prepared":       {script: "prepare p as select o.field from one o|execute p"},
		"temporary view": {script: "create temp view mine as select o.field from one o|table mine"},
		"temporary function": {
			script: "begin|create temp table beside ()|" +
				`create function pg_temp.f() returns int language plpgsql as 'begin insert into t values (7); return 1; exception when others then return 0; end'` +
				"|create temp view own as select pg_temp.f()|commit|table own",
		},
	} {
		for _, extended := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, extended %t", name, extended), func(t *testing.T) {
				fresh(t, h)
				h.run(t, trapCode+"; set search_path = fx, public; "+c.ddl+"; reset search_path", "drop schema fx cascade")
				catalog.Add(1)
				variant := fmt.Sprintf(" -- %s %t", name, extended) // what the gateway has learned of a text stays
				require.NoError(t, h.play(t, c.script+variant, extended))
				require.Equal(t, 1, h.direct(t, "select count(*) from t"))

				before := h.Stats().Wrapped
				require.NoError(t, h.play(t, "select a + 1, only_traps('x'), random() from plain"+variant, extended))
				require.Equal(t, c.everyRead, h.Stats().Wrapped > before, "whether a plain read has a block")
			})
		}
	}

	fresh(t, h)
	h.run(t, trapCode+"; create domain fx.checked as text check (fx.passes(value))", "drop schema fx cascade")
	catalog.Add(1)
	conn := h.connect(t, pgx.QueryExecModeSimpleProtocol).PgConn()
	domain := uint32(h.direct(t, "select 'fx.checked'::regtype::int"))
	require.NoError(t, conn.ExecParams(bg, "select $1", [][]byte{[]byte("x")}, []uint32{domain}, nil, nil).Read().Err)
	require.Equal(t, 1, h.direct(t, "select count(*) from t"), "the type of a parameter")
}
