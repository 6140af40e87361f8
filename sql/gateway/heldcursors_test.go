package gateway

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"mtm/internal/testutil/testsize"
	"mtm/sql/gateway/internal/catalog"

	"github.com/stretchr/testify/require"
)

const hold = "declare c cursor with hold for "

// moreTrapCode has ways to trapCode's function that a transaction can change, or that hide what they do.
const moreTrapCode = `set search_path = fx, public;
	create function innocent() returns int language plpgsql stable as 'begin return 1; end';
	create function does(text) returns void language plpgsql as 'begin execute $1; end';
	create function declares(text) returns void language plpgsql as $$ begin execute 'declare c cursor with hold for ' || $1; end $$;
	create domain checked as text check (passes(value));
	create domain unchecked as text;
	create view shown as select trap();
	reset search_path`

// commitCursor plays a script in each way that a transaction with a cursor can commit, and wants each to be refused, or none.
func commitCursor(t *testing.T, h *harness, setUp func(*testing.T), script string, refused bool) {
	before, block, split := strings.Cut(script, "|begin|")
	if before += "|"; !split {
		before, block = "", script
	}
	for way, text := range map[string]string{
		"alone":     "begin|" + block + "|commit",
		"held open": "begin|insert into t values (1, 'x')|" + block + "|commit",
		"one query": strings.ReplaceAll(block, "|", ";"),
	} {
		for _, extended := range []bool{false, true} {
			if extended && way == "one query" && text != block {
				continue
			}
			t.Run(fmt.Sprintf("%s, extended %t", way, extended), func(t *testing.T) {
				setUp(t)
				err := h.play(t, before+text, extended)
				if !refused {
					require.NoError(t, err)
					return
				}
				require.ErrorContains(t, err, catalog.ErrHeldTrap.Msg)
				require.Zero(t, h.direct(t, "select count(*) from t"))
			})
		}
	}
}

func TestHeldCursorsThatMayLoseWrites(t *testing.T) {
	testsize.Long(t)
	var catalog atomic.Int64
	h := start(t, func(c *Config) { c.Catalog = func() any { return catalog.Load() } })
	with := func(code string) func(*testing.T) {
		return func(t *testing.T) {
			fresh(t, h)
			h.run(t, code, "drop schema fx cascade")
			catalog.Add(1)
		}
	}
	const temporaryView = "create temp view mine as select o.field from one o|begin|"
	const traps = "language plpgsql as 'begin insert into t values (7); return 1; exception when others then return 0; end'"
	for name, c := range map[string]struct {
		script  string
		refused bool
	}{
		"field":          {hold + "select o.field from one o", true},
		"temporary view": {temporaryView + hold + "table mine", true},
		"new view":       {"create view v as select trap()|" + hold + "table v", true},
		"view of a DO":   {"do 'begin create view v as select fx.trap(); end'|" + hold + "table v", true},
		"name at run time": {"create function f() returns int language plpgsql as $$ begin execute concat('select fx.tr', 'ap()'); return 1; end $$" +
			"|create view v as select f()|" + hold + "table v", true},
		"view of a function":     {"select does(concat('crea', 'te view v as select tr', 'ap()'))|" + hold + "table v", true},
		"view that is gone":      {"create view v as select trap()|" + hold + "table v|drop view v", true},
		"view that is replaced":  {hold + "table shown|create or replace view shown as select 1 as trap", true},
		"renamed view":           {"alter view shown rename to v|" + hold + "table v", true},
		"replaced function":      {hold + "select innocent()|create or replace function innocent() returns int " + traps, true},
		"declared by a function": {"select declares('select trap()')", true},
		"new check of a domain":  {"alter domain unchecked add check (query_to_xml(value, true, true, '') is null)|" + hold + "select 'select trap()'::unchecked", true},
		"check that is gone":     {"alter domain unchecked add constraint n check (passes(value))|" + hold + "select 'x'::unchecked|alter domain unchecked drop constraint n", true},
		"new row type":           {"create temp table r (a checked)|" + hold + "select row('x')::r", true},

		"beside a temporary view": {temporaryView + hold + "table plain", false},
		"table after a view":      {temporaryView + "create temp table later (a int)|" + hold + "table later", false},
		"new sequence":            {"create temp sequence s|create temp table drawn (a int default nextval('s'))|" + hold + "table drawn", false},
		"trap without a write":    {hold + "select only_traps('x'), random() from plain", false},
		"long string":             {hold + "select '" + strings.Repeat("a", 64) + " trap'", false},
		"beside a trap":           {"select trap()|" + hold + "table plain", false},
		"new table":               {"create temp table r (a serial primary key check (a > 0))|" + hold + "table r", false},
		"dropped table":           {"create temp table r (a int default 1, b text)|begin|drop table r|" + hold + "table plain", false},
	} {
		t.Run(name, func(t *testing.T) { commitCursor(t, h, with(trapCode+";"+moreTrapCode), c.script, c.refused) })
	}

	t.Run("without HOLD, outside a block", func(t *testing.T) {
		with(trapCode)(t)
		require.ErrorContains(t, h.play(t, "declare c cursor for select o.field from one o", false), "25P01")
	})
	t.Run("first trap of the database", func(t *testing.T) {
		commitCursor(t, h, with("create schema fx"), "create function f() returns int "+traps+"|"+hold+"select f()", true)
	})
	t.Run("new view in a database without traps", func(t *testing.T) {
		commitCursor(t, h, with("create schema fx"), "create view v as select 1|"+hold+"table v", false)
	})
}
