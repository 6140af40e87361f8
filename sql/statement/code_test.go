package statement

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var spellings = map[string]Effects{
	"begin NoTiFy/* a /* b */ */x; end":                                           Unpreparable,
	`perform U&"pg_n\006ftify" -- x` + "\n('a', 'b')":                             Unpreparable,
	`perform U&"pg_n!006ftify" uescape '!' ('a', 'b')`:                            Obscure,
	`execute E'n\x6ftify x'`:                                                      Unpreparable,
	`execute U&'n\006ftify x'`:                                                    Unpreparable,
	"execute 'not'\n'ify x'":                                                      Unpreparable,
	"execute 'not' || 'ify ' || quote_ident(c)":                                   Unpreparable,
	"execute pg_catalog.format('select %1$I from t where a = %L', a, b) into c":   0,
	"execute format('select %s', a)":                                              Obscure,
	"execute format('select s.%I()', a)":                                          Obscure,
	"execute format('%I x', a)":                                                   Obscure,
	"execute format('do %L', a)":                                                  Obscure,
	"for r in execute q loop end loop":                                            Obscure,
	"execute 'insert into ' || TG_TABLE_SCHEMA || '.' || TG_TABLE_NAME || '_log'": 0,
	"execute format('select %L, 1 %% 2 from %s', a, tg_relid::regclass)":          0,
	"execute format('select %2$s from %1$s', tg_relname, a)":                      Obscure,
	"execute format('table %s', tg_relname || a)":                                 Obscure,
	"execute 'select ' || tg_table_name || '()'":                                  Obscure,
	"execute 'table ' || r::regclass::text":                                       0,
	"execute function":                                                            Obscure,
	"do $a$ begin create/**/temp table t (); end $a$":                             Unpreparable | MakesTemporary,
	"do language plperl 'x'":                                                      Obscure,
	`raise 'it\'s'; notify x; raise 'it\'s'`:                                      Unpreparable,
	"copy t to '/f'":                                                              Lingers,
	"copy t from program 'p'":                                                     Lingers,
	"fetch c into r":                                                              Lingers,
	"open c; fetch c into r; close c; copy t from '/f'":                           0,
	"if a then open c; end if; fetch c into r":                                    Lingers,
	"if a then open c; else move next from c; end if":                             Lingers,
	"open c; fetch d into r":                                                      Lingers,
	"open c; loop fetch c into r; c := d; end loop":                               Lingers,
	"open c; select d into c; close c":                                            Lingers,
	"open c; $1 := d; close c":                                                    Lingers,
	"begin open c; exception when others then close c; end":                       Lingers | Undoes,
	"if a then open c; select begin from t; end if; close c":                      Lingers,
	"open c; execute 'fetch c'":                                                   Lingers,
	"begin open c for select case when a then 1 else 2 end from t c; loop fetch next from c into r; if a then exit; end if; end loop; close c; end": 0,
	"raise 'notify x; execute q'; update t set a = 1; set local a.b = 1":                                                                            0,
	"grant execute on function f to r; create trigger g after insert on t execute function s.f()":                                                   0,
}

func TestSpellingDoesNotChangeEffects(t *testing.T) {
	for source, want := range spellings {
		require.Equal(t, want, ReadCode(source).Effects, source)
	}
}

func TestValuesThatCodeTakesOver(t *testing.T) {
	for source, want := range map[string]string{
		"select lastval()":                                    "(currval)(last)",
		"select currval(name)":                                "(currval)(any)",
		"select currval('s' || n)":                            "(currval)(any)",
		"select currval('1234')":                              "(currval)(any)",
		"select currval('Shop.S'::regclass)":                  "(currval)s",
		"select currval(pg_get_serial_sequence('a.t', 'id'))": "(serial)t",

		"begin new.id := nextval('s'); x := currval('s'); end":                      "",
		"begin new.id = nextval('s'); if a then x := lastval(); end if; end":        "",
		"begin perform pg_catalog.nextval('s'); x := currval('s'); end":             "",
		"begin select nextval('s'::regclass) into x; y := currval('s'); end":        "",
		"begin insert into a.t (x, y) values (1, 2); x := lastval(); end":           "(currval)(last);t x y",
		"insert into t default values; insert into u (x) values (currval('s'))":     "(currval)s;t",
		"begin if a then insert into t (x) values (1); end if; x := lastval(); end": "(currval)(last)",
		"insert into t (x) select 1; insert into t values (1); select lastval()":    "(currval)(last)",
		"insert into t (x) values (1) limit 0; select lastval()":                    "(currval)(last)",
		"begin x := currval('s'); perform nextval('s'); end":                        "(currval)s",
		"begin perform nextval('a.s'); x := currval('b.s'); end":                    "(currval)s",
		"begin perform nextval('s') from t; x := currval('s'); end":                 "(currval)s",
		"begin update t set a = nextval('s'); x := currval('s'); end":               "(currval)s",
		"begin x := coalesce(x, nextval('s')); x := currval('s'); end":              "(currval)s",
		"begin if a then x := nextval('s'); end if; x := currval('s'); end":         "(currval)s",
		"begin if a then x := nextval('s'); else x := lastval(); end if; end":       "(currval)(last)",
		"begin while a loop x := nextval('s'); end loop; x := lastval(); end":       "(currval)(last)",
	} {
		var values []string
		for _, v := range ReadCode(source).Values {
			text := map[Source]string{OfSequence: "(currval)", OfTable: "(serial)", OfLastDraw: "(currval)(last)"}[v.Of] + v.Name
			for _, insert := range v.After {
				text += ";" + strings.Join(append([]string{insert.Table}, insert.Columns...), " ")
			}
			values = append(values, text)
		}
		require.Equal(t, want, strings.Join(values, " "), source)
	}
}

func TestWhatADoDoes(t *testing.T) {
	for text, want := range map[string]Flags{
		"do $$ begin /* grant */ update users set role = 'listen'; end $$": 0,
		`do E'begin create r\x6fle r; end'`:                                Roles,
		"do 'begin create ro'\n'le r; end'":                                Roles,
		"do $$ begin execute 'lis' || 'ten x'; end $$":                     MayListen,
		"do $$ begin execute q; end $$":                                    Roles | MayListen,
		"do 'x' language plperl":                                           Roles | MayListen,
		"do $$ begin alter/*;*/database d reset--\nall; end $$":            Roles | SetsGuard,
	} {
		stmts, ok := Split(text)
		require.True(t, ok, text)
		require.Equal(t, want, stmts[0].Flags, text)
	}
}

func TestCacheTellsSettingsApartByDigits(t *testing.T) {
	cache := NewCache(1 << 20)
	for _, name := range []string{"a.b1", "a.b2"} {
		stmts, _ := cache.Split("select set_config('" + name + "', '', false)")
		require.Equal(t, []string{name}, stmts[0].Body.Settings)
	}
}

func FuzzReadCode(f *testing.F) {
	for source := range spellings {
		f.Add(source)
	}
	f.Fuzz(func(t *testing.T, source string) {
		if code := ReadCode(source); code.Effects&Obscure == 0 && len(source) < MaxText/2 {
			require.Equal(t, code.Effects, ReadCode("/* notify x; */ "+source).Effects)
		}
	})
}

func TestCacheTellsNamesApartByDigits(t *testing.T) {
	for _, form := range []string{
		"insert into t%d values (7)", `table "%d"`, "select f%d()", "select nextval('s%d')", "table a$%d", "do 'begin delete from t%d; end'",
		"/* it's /* nested */ */ table t%d", "-- it's\ntable t%d", `select 'it''s', "it's" from t%d`,
	} {
		cache := NewCache(1 << 20)
		cache.Split(fmt.Sprintf(form, 1))
		cached, _ := cache.Split(fmt.Sprintf(form, 2))
		fresh, _ := Split(fmt.Sprintf(form, 2))
		require.Equal(t, fresh[0].Body, cached[0].Body, form)
	}
	cache := NewCache(1 << 20)
	first, _ := cache.Split("/* job 1 */ update t1 set c = 'user12' where id = 3")
	second, _ := cache.Split("/* job 22 */ update t1 set c = 'user3' where id = 45")
	require.Same(t, first[0], second[0])
}

func TestWhichRelationsCodeNames(t *testing.T) {
	type lists struct{ written, changed []string }
	for source, want := range map[string]lists{
		"insert into s.a select 1":                                     {[]string{"a"}, nil},
		"insert into a values (1) on conflict (k) do update set n = 1": {[]string{"a"}, []string{"a"}},
		"delete from a1; update only a2 set n = 1":                     {[]string{"a1", "a2"}, []string{"a1", "a2"}},
		"open c for update a set n = 1 returning n":                    {[]string{"a"}, []string{"a"}},
		"select from a for update of a":                                {},
	} {
		code := ReadCode(source)
		require.Equal(t, fmt.Sprint(want), fmt.Sprint(lists{code.Written, code.Changed}), source)
	}
	require.NotContains(t, ReadCode("insert into a values (a.n)").Queried, "a")
	require.Contains(t, ReadCode("insert into a table a").Queried, "a")
	require.Contains(t, ReadCode(`select nextval('shop."Order ID1"'::regclass)`).Names, "id1")
	for source, unlisted := range map[string]bool{
		"select nextval('s')": false, "select nextval(name)": true, "select nextval('s' || n)": true, "select nextval('16400')": true, "select (s).nextval": true,
		"select nextval('" + strings.Repeat("s", 64) + "')": true, "truncate a": true, "create view v as table a": true, "discard sequences": true,
		"set local track_counts = off": true, "select set_config('Track_Counts', 'off', true)": true, "select mtm.alter_sequences()": true, "set local a.b = 1": false,
	} {
		require.Equal(t, unlisted, ReadCode(source).Commands&Unlisted != 0, source)
	}
}

func TestHowCodeLocksTables(t *testing.T) {
	for source, want := range map[string]Commands{
		"begin lock a, only b in share mode nowait; end":           LocksNoWait,
		"begin execute format('lock table %I nowait', name); end":  LocksNoWait,
		"begin if x then lock a nowait; else lock a; end if; end":  LocksNoWait | LocksWaiting,
		"begin lock a in row exclusive mode nowait; end":           0,
		"begin lock a; perform from a for update nowait; end":      LocksWaiting,
		"begin lock := 1; raise notice 'lock a nowait'; lock; end": LocksWaiting,
	} {
		require.Equal(t, want, ReadCode(source).Commands&(LocksNoWait|LocksWaiting), source)
	}
}

func TestWhichComputedUpdateMayChangeASetting(t *testing.T) {
	for source, want := range map[string]bool{
		"EXECUTE format('UPDATE %I SET n = n + 1 WHERE setting = 1', t)":             false,
		"EXECUTE format('UPDATE %I SET n = length(setting)', t)":                     false,
		"EXECUTE format('INSERT INTO %I (setting) VALUES (1)', t)":                   false,
		"EXECUTE 'UPDATE ' || t || ' SET ' || assignments":                           true,
		"EXECUTE format('UPDATE %I SET set%s = 1', t, rest)":                         true,
		"EXECUTE format('UPDATE %I SET setting = 1', t)":                             true,
		"EXECUTE format('UPDATE %I SET (name, setting) = (1, 2)', t)":                true,
		"EXECUTE format('UPDATE %I SET name = (SELECT 1 WHERE true), %I = 1', t, c)": true,
		"EXECUTE 'UPDATE ' || t || ' SET name = 1' || more":                          true,
	} {
		code := ReadCode(source)
		require.Equal(t, want, slices.Contains(code.Written, "pg_settings") || code.Effects&Obscure != 0, source)
	}
}

func TestWhichCodeChangesRoles(t *testing.T) {
	for source, want := range map[string]bool{
		"CREATE ROLE r": true, "GRANT label TO app": true, "ALTER USER u LOGIN": true, "GRANT staff TO app": true, "REVOKE ADMIN OPTION FOR a FROM b": true, "REASSIGN OWNED BY a TO b": true,
		"REVOKE GRANT OPTION FOR CREATE ON DATABASE d FROM a": true, "SECURITY LABEL FOR p ON ROLE r IS NULL": true, "GRANT SET ON PARAMETER p TO a": true,
		"EXECUTE format('DROP ROLE %I', who)": true, "command := 'GRANT ' || staff || ' TO ' || who; EXECUTE command": true,

		"EXECUTE command; -- create user profile\n RAISE 'cannot drop user %', who": false,
		"CREATE USER MAPPING FOR u SERVER s":                                        false, "GRANT SELECT ON t TO a WITH GRANT OPTION; SELECT 1 FROM t": false, "EXECUTE command": false,
		"EXECUTE 'GRANT ALL ON ' || name || ' TO app'": false, "SELECT comment FROM a JOIN b ON role = 'CREATE ROLE'": false,
	} {
		require.Equal(t, want, ReadCode(source).Commands&ChangesRoles != 0, source)
	}
}
