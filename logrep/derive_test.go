package logrep_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/testutil/testsize"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/payload"
)

// derived has a function whose result shows many settings, in a table with a key and in an ordinary role's table without one.
// Their indexes fail on a node that gets another result.
const derived = `CREATE FUNCTION tenant() RETURNS text LANGUAGE sql STABLE AS $$ SELECT coalesce(CURRENT_SETTING /* ( */ ('app.Tenant', true), 'unset') $$;
	CREATE FUNCTION shown(t timestamptz) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN RETURN concat_ws(' ', t, t - '2020-01-01 0:00+0',
		1 / 3::float8, 'a'::bytea, to_tsvector('cats'), current_setting('array_nulls'), current_setting('xmloption'), current_setting('lc_monetary'), tenant()); END $$;
	CREATE TABLE keyed (id int PRIMARY KEY, at timestamptz DEFAULT '2026-05-01 22:30+0', f float8 DEFAULT 1 / 3::float8, i interval DEFAULT '-1 day +2 hours',
		a text[] DEFAULT '{NULL}', x xml DEFAULT 'text', m money DEFAULT 1.5, g text GENERATED ALWAYS AS (shown(at)) STORED);
	CREATE TABLE keyless (LIKE keyed INCLUDING DEFAULTS INCLUDING GENERATED); ALTER TABLE keyless OWNER TO weak, REPLICA IDENTITY FULL;
	CREATE INDEX ON keyed ((1 / (g = shown(at))::int)); CREATE INDEX ON keyless ((1 / (g = shown(at))::int))`

func TestPeersDeriveWithTheWritersSettings(t *testing.T) {
	testsize.Long(t)
	setup := []string{weakRole, derived, `CREATE FUNCTION in_tokyo() RETURNS void LANGUAGE sql SET TimeZone = 'Asia/Tokyo' AS 'INSERT INTO keyed VALUES (-1)';
		CREATE TABLE builtin (b bytea PRIMARY KEY, g text GENERATED ALWAYS AS (b::text) STORED)`}
	bothWays(t, setup, func(t *testing.T, p *pair, commit func(...string)) {
		if p.A.Rows("SHOW server_version_num")[0] >= "|180000" {
			p.A.Exec("ALTER PUBLICATION mtm SET (publish_generated_columns = stored)")
		}
		for n, set := range []string{
			"TimeZone = 'Europe/Berlin'", "DateStyle = 'German'", "IntervalStyle = sql_standard", "extra_float_digits = -5", "bytea_output = escape",
			"default_text_search_config = simple", "array_nulls = off", "xmloption = document", "lc_monetary = 'POSIX'", `app.tenant = 'it''s $$ \'`,
		} {
			sql := []string{"SET LOCAL " + set, fmt.Sprintf("INSERT INTO builtin VALUES ('%d')", n)}
			for _, table := range []string{"keyed", "keyless"} {
				sql = append(sql, fmt.Sprintf(`INSERT INTO %[1]s SELECT %[2]d + generate_series(1, 60); UPDATE %[1]s SET at = at + '1h' WHERE id > %[2]d + 40;
					DELETE FROM %[1]s WHERE id > %[2]d + 50; UPDATE %[1]s SET f = f * 2 WHERE id = %[2]d + 1`, table, 100*n))
			}
			commit(sql...)
			require.Equal(t, 101*(n+1), p.Same("keyed", "keyless", "builtin"), set)
		}
		commit("SELECT in_tokyo()", "INSERT INTO keyed VALUES (-2)",
			"INSERT INTO keyed SELECT -n FROM generate_series(3, 9) n WHERE set_config('app.tenant', n::text, true) <> ''",
			"SAVEPOINT s", "SET LOCAL TimeZone = 'Asia/Kolkata'", "INSERT INTO keyed SELECT generate_series(2000, 3000)", "ROLLBACK TO s",
			"INSERT INTO keyed VALUES (-10)", "SET LOCAL TimeZone = 'Asia/Kolkata'", "INSERT INTO keyed VALUES (-11)")
		require.Equal(t, 511, p.Same("keyed"))
		require.Len(t, p.B.Rows("SELECT DISTINCT g FROM keyed WHERE id < 0"), 10)
	})
}

const dayOf = `CREATE FUNCTION day_of(t timestamptz) RETURNS date LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN t::date; END';`

func TestIndexesAndPartitionsInLocalTime(t *testing.T) {
	testsize.Long(t)
	setup := []string{dayOf + `CREATE TABLE sale (at timestamptz); CREATE UNIQUE INDEX ON sale (day_of(at));
		CREATE TABLE partial (at timestamptz); CREATE INDEX ON partial (at) WHERE day_of(at) = '2026-05-02';
		CREATE TABLE days (at timestamptz) PARTITION BY LIST (day_of(at));
		CREATE TABLE may2 PARTITION OF days FOR VALUES IN ('2026-05-02'); CREATE TABLE other PARTITION OF days DEFAULT;
		CREATE TABLE shift (at timestamptz PRIMARY KEY, EXCLUDE (day_of(at) WITH =) INITIALLY DEFERRED);
		UPDATE pg_trigger SET tgenabled = 'A' WHERE tgdeferrable; ALTER TABLE sale DISABLE TRIGGER ALL`}
	bothWays(t, setup, func(t *testing.T, p *pair, commit func(...string)) {
		p.A.Exec("SET TimeZone = 'Europe/Berlin'")
		p.B.Exec("SET TimeZone = 'Europe/Berlin'; SET enable_seqscan = off")
		for _, table := range []string{"sale", "partial", "days", "shift"} {
			commit("INSERT INTO " + table + " VALUES ('2026-05-01 12:00'), ('2026-05-02 00:30')")
			require.Len(t, p.B.Rows("SELECT at FROM "+table+" WHERE day_of(at) = '2026-05-02'"), 1, table)
		}
		commit("INSERT INTO shift VALUES ('2026-05-02 00:40')", "DELETE FROM shift WHERE at = '2026-05-02 00:30'")
		require.Equal(t, 2, p.Same("shift"))
	})
}

func TestEachTransactionOfAGroupHasItsSettings(t *testing.T) {
	testsize.Long(t)
	p := newPair(t, weakRole, derived)
	unset := []mtm.Payload{p.Committed("INSERT INTO keyed VALUES (1)").Payload, p.Committed("INSERT INTO keyed VALUES (2)").Payload}
	require.False(t, payload.Joiner{}.Joinable(unset[0]))
	tenants := func(from int) mtm.Payload {
		var parts []mtm.Payload
		for id := from; id < from+3; id++ {
			c := p.Committed(fmt.Sprintf("SET LOCAL app.tenant = %[1]d; INSERT INTO keyed VALUES (%[1]d)", id))
			require.True(t, payload.Joiner{}.Joinable(c.Payload))
			parts = append(parts, c.Payload)
		}
		return payload.Joiner{}.Join(parts)
	}
	for _, one := range []mtm.Payload{tenants(10), unset[0]} {
		gid := p.GID()
		require.Nil(t, p.Apply(pgtest.Captured{GID: gid, Payload: one}))
		p.Finish(gid, true)
	}
	missed := []mtm.Payload{tenants(20), unset[1], tenants(30)}
	r, sink := p.Recovery()
	for i, one := range missed {
		r.Apply(p.GID(), uint64(i+1), one)
	}
	sink.Reach(3)
	require.Equal(t, 11, p.Same("keyed"))
}

// The origin has no trigger, as one of an older release.
func TestRowsWithoutSettingsGetThoseOfTheDatabase(t *testing.T) {
	p := newPair(t, dayOf+`CREATE TABLE sale (at timestamptz PRIMARY KEY, day date GENERATED ALWAYS AS (day_of(at)) STORED);
		DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET TimeZone = ''Europe/Berlin''', current_database()); END $$; SET TimeZone = 'Europe/Berlin'`)
	p.A.Exec("UPDATE pg_trigger SET tgenabled = 'D' WHERE tgrelid = 'sale'::regclass; SELECT mtm.reload_table('sale'::regclass)")
	p.Commit("INSERT INTO sale VALUES ('2026-05-02 00:30')")
	require.Equal(t, 1, p.Same("sale"))
}

func TestTheWritersPathGivesItNoRights(t *testing.T) {
	p := newPair(t, weakRole, `CREATE SCHEMA "A b"; GRANT USAGE ON SCHEMA "A b" TO weak; CREATE SCHEMA own AUTHORIZATION weak;
		CREATE FUNCTION "A b".lower(varchar) RETURNS text LANGUAGE sql RETURN 'overloaded';
		CREATE FUNCTION own.who() RETURNS text LANGUAGE sql RETURN current_user; ALTER FUNCTION own.who OWNER TO weak;
		CREATE FUNCTION f(v varchar) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN IF v = 'who' THEN RETURN who(); END IF; RETURN lower(v); END $$;
		CREATE TABLE t (v varchar PRIMARY KEY, g text GENERATED ALWAYS AS (f(v)) STORED); GRANT ALL ON t TO weak`)
	p.A.Exec("UPDATE pg_trigger SET tgenabled = 'D' WHERE tgname = '!mtm_made'; SELECT mtm.reload_table('t'::regclass)") // so g shows what the peer computes
	p.Commit("SET LOCAL SESSION AUTHORIZATION weak", `SET LOCAL search_path = "A b", PUBLIC, pg_temp`, "INSERT INTO t VALUES ('X')", "RESET SESSION AUTHORIZATION")
	p.Commit("SET LOCAL search_path = own, public", "INSERT INTO t VALUES ('who')")
	p.Commit("SET LOCAL SESSION AUTHORIZATION weak", `SET LOCAL search_path = own, "A b"`, "INSERT INTO public.t VALUES ('Y')", "RESET SESSION AUTHORIZATION")
	require.Equal(t, []string{"|overloaded", "|overloaded", "|weak"}, p.B.Rows("SELECT g FROM t ORDER BY g"))
}

func TestOnlyTablesThatDeriveHaveTheTrigger(t *testing.T) {
	p := newPair(t, dayOf+`CREATE EXTENSION pg_trgm; CREATE TABLE t (j jsonb, s text, at timestamptz CHECK (day_of(at) > '2000-01-01'));
		CREATE INDEX ON t (lower(s), ((j ->> 'n')::int)) WHERE s <> ''; CREATE INDEX ON t USING gin (s gin_trgm_ops)`)
	const watched = "SELECT tgname FROM pg_trigger WHERE tgrelid = 't'::regclass"
	require.Empty(t, p.A.Rows(watched))
	p.A.Exec("CREATE INDEX days ON t (day_of(at)); SET mtm.gateway = on")
	require.Len(t, p.A.Rows(watched), 1)
	p.A.Exec(`CREATE OR REPLACE FUNCTION day_of(t timestamptz) RETURNS date LANGUAGE sql IMMUTABLE RETURN current_setting('app.' || 'day', true)::date`)
	require.Len(t, p.A.Rows(watched+" AND position('app.day' IN tgargs) > 0"), 1)
	for _, sql := range []string{`DROP TRIGGER "~mtm_settings" ON t`, `ALTER TRIGGER "~mtm_settings" ON t RENAME TO mine`} {
		p.A.Exec(sql)
		require.Equal(t, []string{"|~mtm_settings"}, p.A.Rows(watched), sql)
	}
	p.A.Exec("DROP INDEX days")
	require.Empty(t, p.A.Rows(watched))
}

func TestAnUpdateComputesOnlyWhatItLists(t *testing.T) {
	testsize.Long(t)
	setup := []string{weakRole, `CREATE FUNCTION tag(v text, n text) RETURNS text LANGUAGE sql IMMUTABLE AS $$ SELECT v || current_setting(CAST('app.' AS text) || n) $$;
		CREATE TABLE t (id int PRIMARY KEY, "a""" text, b json, n int, ga text GENERATED ALWAYS AS (tag("a""" || id, 'x')) STORED,
			gb text GENERATED ALWAYS AS (tag(b::text, 'x')) STORED); CREATE SCHEMA closed; CREATE TEXT SEARCH CONFIGURATION closed.c (COPY = simple);
		ALTER TABLE t OWNER TO weak; SET ROLE weak; ALTER TABLE t DISABLE TRIGGER ALL; RESET ROLE`}
	bothWays(t, setup, func(t *testing.T, p *pair, commit func(...string)) {
		require.Empty(t, p.A.Rows("SELECT tgname FROM pg_trigger WHERE tgrelid = 't'::regclass AND NOT tgisinternal"))
		commit("SET default_text_search_config = 'closed.c'", "SET mtm.late_settings = 'on|content|C'", "SET app.x = old",
			"INSERT INTO t SELECT generate_series(1, 9), 'a', '0'")
		commit("SET app.x = new", "UPDATE t SET n = 1", "UPDATE t SET id = id WHERE id = 1", "UPDATE t SET b = b WHERE id = 2",
			`INSERT INTO t VALUES (3) ON CONFLICT (id) DO UPDATE SET "a""" = 'z'`, "UPDATE t SET id = 10 WHERE id = 9", "UPDATE t SET n = 2 WHERE id = 4")
		require.Equal(t, 9, p.Same("t"))
		require.Equal(t, []string{"|a1new|0old", "|a2old|0new", "|a4old|0old"}, p.B.Rows("SELECT ga, gb FROM t WHERE id IN (1, 2, 4) ORDER BY id"))
		p.A.Exec("ALTER TABLE t ALTER ga TYPE varchar(20); UPDATE t SET n = 3; ALTER TABLE t DROP gb; UPDATE t SET n = 4; DROP TABLE t")
		p.B.Exec("DROP TABLE t")
	})
}

func TestPeersStoreTheOriginsGeneratedValues(t *testing.T) {
	testsize.Long(t)
	setup := []string{weakRole, `CREATE FUNCTION luck(int) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN RETURN current_user || '"\ä' || random() + $1; END $$;
		CREATE TYPE two AS (a text, b text[]); CREATE DOMAIN sure AS varchar(60) NOT NULL; CREATE TEXT SEARCH CONFIGURATION own (COPY = simple);
		CREATE TABLE keyed (id int PRIMARY KEY, n int, g text GENERATED ALWAYS AS (luck(n)) STORED UNIQUE, "d'$1" sure GENERATED ALWAYS AS (luck(id)) STORED,
			c two GENERATED ALWAYS AS (CASE WHEN id > 1 THEN ROW(luck(id), ARRAY[NULL])::two END) STORED, x xml GENERATED ALWAYS AS (XMLPARSE(DOCUMENT '<?xml version="1.0"?><a/>')) STORED);
		CREATE TABLE twins (n int, g text GENERATED ALWAYS AS (luck(n)) STORED); ALTER TABLE twins OWNER TO weak, REPLICA IDENTITY FULL; REVOKE ALL ON twins FROM weak;
		CREATE TABLE parts (id int PRIMARY KEY, g text GENERATED ALWAYS AS (luck(id)) STORED) PARTITION BY LIST (id);
		CREATE TABLE part1 PARTITION OF parts FOR VALUES IN (1); CREATE TABLE part2 PARTITION OF parts DEFAULT;
		CREATE TABLE docs (id int PRIMARY KEY, s text, g tsvector GENERATED ALWAYS AS (to_tsvector('own', s)) STORED)`}
	bothWays(t, setup, func(t *testing.T, p *pair, commit func(...string)) {
		if p.A.Rows("SHOW server_version_num")[0] >= "|180000" {
			const virtual = "ALTER TABLE docs ADD v int GENERATED ALWAYS AS (id + 1)"
			p.A.Exec(virtual + "; ALTER PUBLICATION mtm SET (publish_generated_columns = stored)")
			p.B.Exec(virtual)
		}
		commit("SET LOCAL array_nulls = off", "COPY keyed (id) FROM PROGRAM 'seq 60'", "INSERT INTO twins SELECT 1 FROM generate_series(1, 30)",
			"INSERT INTO docs VALUES (1, 'cats')", "COPY parts (id) FROM PROGRAM 'seq 3'", "SELECT mtm.tell_row((3, 'forged')::part2, true)")
		const stem = "ALTER TEXT SEARCH CONFIGURATION own ALTER MAPPING FOR asciiword WITH english_stem"
		p.A.Exec(stem)
		p.B.Exec(stem + "; ANALYZE keyed")
		commit("UPDATE docs SET id = 2", "UPDATE keyed SET n = 1 WHERE id < 30", "UPDATE keyed SET g = DEFAULT WHERE id < 9", "DELETE FROM keyed WHERE id = 60",
			"INSERT INTO keyed VALUES (59), (60) ON CONFLICT (id) DO UPDATE SET n = 2", "UPDATE parts SET id = 4 WHERE id = 1",
			"DELETE FROM twins WHERE g IN (SELECT g FROM twins ORDER BY g LIMIT 10)", "UPDATE twins SET n = 2 WHERE g IN (SELECT g FROM twins ORDER BY g LIMIT 10)")
		require.Equal(t, 85, p.Same("keyed", "twins", "parts", "docs", "(SELECT DISTINCT x::text FROM keyed)"))
		require.Empty(t, p.B.Rows("SELECT adnum FROM pg_attrdef WHERE adrelid = 'keyed'::regclass AND pg_get_expr(adbin, adrelid) ~ 'given'"))
	})
}

func TestForeignKeysOnDroppedObjectsAreNotGuessed(t *testing.T) {
	p := newPair(t, `CREATE TABLE t (r regclass PRIMARY KEY); CREATE TABLE child (r regclass REFERENCES t); ALTER TABLE t REPLICA IDENTITY FULL;
		CREATE TABLE a (); CREATE TABLE b (); INSERT INTO t VALUES ('a'), ('b'); DROP TABLE a, b`)
	for sql, code := range map[string]string{"DELETE FROM t WHERE r = (SELECT max(r) FROM t)": "40001", "INSERT INTO child TABLE t": "0A000"} {
		c := p.Prepare(sql)
		err := p.Apply(c)
		require.NotNil(t, err, sql)
		require.Equal(t, code, err.Code)
		p.Finish(c.GID, false)
	}
}

func TestValuesThatNameDroppedObjects(t *testing.T) {
	testsize.Long(t)
	setup := []string{`CREATE DOMAIN rel AS regclass; CREATE TYPE entry AS (gone int, n int, note text, rels rel[]); ALTER TYPE entry DROP ATTRIBUTE gone;
		CREATE TABLE registry (r regclass PRIMARY KEY, note text); CREATE TABLE nested (e entry[], y regtype); CREATE TABLE history (r rel);
		ALTER TABLE registry REPLICA IDENTITY FULL; ALTER TABLE nested REPLICA IDENTITY FULL; ALTER TABLE history REPLICA IDENTITY FULL`}
	bothWays(t, setup, func(t *testing.T, p *pair, commit func(...string)) {
		const tables = `CREATE TABLE a (); CREATE TABLE b (); CREATE TABLE "123456" ()`
		p.A.Exec(tables)
		p.B.Exec("CREATE TABLE unrelated (); " + tables)
		commit(`INSERT INTO registry VALUES ('a', 'a'), ('b', 'b'), ('"123456"', 'b')`,
			`INSERT INTO nested SELECT ARRAY[(n, '"(\,{.', ARRAY['a', '"123456"', NULL, 'b']::rel[])::entry, NULL], 'a' FROM generate_series(50001, 50020) n`)
		p.A.Exec("DROP TABLE a, b")
		p.B.Exec("DROP TABLE a, b")
		commit("UPDATE registry SET note = 'kept' WHERE note = 'a'", "DELETE FROM registry WHERE note = 'b' AND r NOT IN (SELECT oid FROM pg_class)",
			"DELETE FROM nested WHERE (e[1]).n > 50002", "UPDATE nested SET y = 'int' WHERE (e[1]).n = 50002")
		require.Equal(t, 4, p.Same("(SELECT note, relname FROM registry LEFT JOIN pg_class ON oid = r)", "(SELECT (e[1]).n, y = 'int'::regtype FROM nested)"))

		taken := p.B.Rows("SELECT oid FROM pg_class WHERE oid >= 16384 AND oid <> ALL ('" + p.A.Rows("SELECT array_agg(oid) FROM pg_class")[0][1:] + "')")[0][1:]
		commit("INSERT INTO history VALUES (" + taken + ")")
		require.Empty(t, p.B.Rows("SELECT relname FROM history JOIN pg_class ON oid = r"))
		commit("DELETE FROM history")
		require.Zero(t, p.Same("history"))
	})
}

func TestValuesThatNameTemporaryObjects(t *testing.T) {
	bothWays(t, []string{"CREATE TABLE t (r regclass PRIMARY KEY, a regclass[], n int); ALTER TABLE t REPLICA IDENTITY FULL"}, func(t *testing.T, p *pair, commit func(...string)) {
		p.A.Exec(`CREATE TEMP TABLE x (); CREATE TEMP TABLE "A b" ()`)
		oids := p.A.Rows(`SELECT ARRAY['x', '"A b"', 't']::regclass[]::oid[]`)[0][1:]
		commit("INSERT INTO t SELECT unnest(a), a FROM CAST('"+oids+"' AS regclass[]) a", "UPDATE t SET n = 1")
		p.A.Exec("DISCARD TEMP")
		commit("UPDATE t SET n = 2")
		require.Equal(t, 3, p.Same("(SELECT n, a[3], relname FROM t LEFT JOIN pg_class ON oid = r)"))
	})
}

func TestAnIndexOnAFunctionNewerThanTheSnapshotIsRefused(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (at timestamptz)")
	old := p.A.Session()
	require.NoError(t, old.Exec(t.Context(), "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").Close())
	p.A.Exec(dayOf)
	require.ErrorContains(t, old.Exec(t.Context(), "CREATE INDEX ON t (day_of(at))").Close(), "40001")
}

func TestTheWritersPathDoesNotChangeNamesInValues(t *testing.T) {
	p := newPair(t, dayOf+"CREATE TABLE t (c regconfig, at timestamptz); CREATE INDEX ON t (day_of(at)); CREATE TEXT SEARCH CONFIGURATION english (COPY = simple)")
	p.Commit("SET LOCAL search_path = public, pg_catalog", "INSERT INTO t VALUES ('pg_catalog.english'), ('english')")
	require.Equal(t, 2, p.Same("t"))
}

func TestSettingsWhoseNamesAreComputed(t *testing.T) {
	p := newPair(t, `CREATE FUNCTION rate(n text) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN RETURN coalesce(current_setting(format('app.rate_%s', n), true), 'none'); END $$;
		CREATE TABLE t (currency text, want text); CREATE INDEX ON t ((1 / (rate(currency) || rate('base') = want)::int))`)
	unset := p.Committed("SET app.rate_base = 1", "INSERT INTO t VALUES ('EUR', 'none1')")
	p.Commit("SET LOCAL app.rate_eur = 2", "SET LOCAL app.rate_yen = 3", "INSERT INTO t VALUES ('EUR', '21'), ('yen', '31'), ('usd', 'none1')")
	require.Nil(t, p.Apply(unset))
	p.B.Exec(unset.GID.SQL("COMMIT PREPARED"))
	require.Equal(t, 4, p.Same("t"))
}

func TestAWriterCannotKeepItsSettingsFromBeingTold(t *testing.T) {
	p := newPair(t, weakRole, derived)
	err := p.A.Session().Exec(t.Context(), "SET ROLE weak; INSERT INTO keyless VALUES (1); SELECT set_config('backtrace_functions', 'f', true)").Close()
	require.ErrorContains(t, err, "42501")
	p.Commit("INSERT INTO keyed VALUES (1)", "SELECT 1 / length(current_setting('backtrace_functions'))", "RESET ALL", "SET LOCAL app.tenant = b", "INSERT INTO keyed VALUES (2)")
	require.Equal(t, 2, p.Same("keyed"))
}

func TestAlteredAndDroppedTextSearchConfigurations(t *testing.T) {
	p := newPair(t, `CREATE TEXT SEARCH CONFIGURATION gone (COPY = simple); SET default_text_search_config = gone; DROP TEXT SEARCH CONFIGURATION gone;
		CREATE TABLE docs (id int PRIMARY KEY, s text, g tsvector GENERATED ALWAYS AS (to_tsvector('irish', s)) STORED); INSERT INTO docs VALUES (1, 'cats')`)
	const stem = "ALTER TEXT SEARCH CONFIGURATION irish ALTER MAPPING FOR asciiword WITH english_stem"
	p.A.Exec(stem)
	p.B.Exec(stem)
	p.Commit("UPDATE docs SET id = 2")
	require.Equal(t, 1, p.Same("docs"))
	p.Commit("DELETE FROM docs", "INSERT INTO docs SELECT n, n FROM generate_series(1, 20) n", "UPDATE docs SET s = s || 'x'")
	require.Equal(t, 20, p.Same("docs"))
	require.Equal(t, 1, p.statements("docs"), "rows with generated values go as a set")
}

func TestPeersComputeOnlyWhatIsKnownToBePure(t *testing.T) {
	p := newPair(t, "CREATE TABLE model (n int, x numeric, f float8, s text, j jsonb, d date, at timestamptz, b bytea)")
	for expression, want := range map[string]struct{ stored, index bool }{
		"(n * 2 + x)::text": {true, true}, "coalesce(s, '') || substr(s, 2)": {true, true}, "j ->> 'k'": {true, true}, "(j ->> 'k')::int::text": {true, true},
		"CASE WHEN d > '2020-01-01' THEN md5(s) END": {true, true}, "round(x, 2)::text": {true, true},
		"lower(s)": {false, true}, "(s < 'm')::text": {false, true}, "substring(s FROM 'a+')": {false, true}, "length(to_tsvector('english', s))::text": {false, false},
		"((at AT TIME ZONE 'Asia/Tokyo')::date > d)::text": {false, false},
		"exp(x)::text": {false, false}, "f::text": {false, false}, "b::text": {false, false}, "quote_ident(s)": {false, false},
	} {
		p.A.Exec("CREATE TABLE stored (LIKE model, g text GENERATED ALWAYS AS (" + expression + ") STORED); " +
			"CREATE TABLE indexed (LIKE model); CREATE INDEX ON indexed ((" + expression + "))")
		for table, pure := range map[string]bool{"stored": want.stored, "indexed": want.index} {
			require.Equal(t, pure, len(p.A.Rows("SELECT FROM pg_trigger WHERE tgrelid = '"+table+"'::regclass")) == 0, "%s: %s", table, expression)
		}
		p.A.Exec("DROP TABLE stored, indexed")
	}
}
