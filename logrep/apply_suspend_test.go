package logrep_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/testutil/testsize"
	"mtm/logrep/internal/executor"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
)

const (
	weakRole = "DO $$ BEGIN CREATE ROLE weak; EXCEPTION WHEN duplicate_object THEN NULL; END $$; GRANT USAGE ON SCHEMA mtm TO PUBLIC"

	// enforcement is all that the applier may change in the catalog, less the OIDs.
	enforcement = `(SELECT tgname::text, tgenabled::text FROM pg_trigger WHERE NOT tgisinternal
		UNION ALL SELECT rulename, ev_enabled::text FROM pg_rewrite WHERE rulename <> '_RETURN'
		UNION ALL SELECT conname, pg_get_constraintdef(oid) FROM pg_constraint WHERE contype = 'c'
		UNION ALL SELECT relname, 'partition' FROM pg_class WHERE relispartition
		UNION ALL SELECT typname, 'not null' FROM pg_type WHERE typnotnull)`

	audited = `CREATE TABLE doc (id int PRIMARY KEY, v int); CREATE TABLE trail (id serial PRIMARY KEY, what text);
		CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.trail (what) VALUES (TG_NAME || TG_OP); RETURN NULL; END';
		CREATE TRIGGER each AFTER INSERT OR UPDATE OR DELETE ON doc FOR EACH ROW EXECUTE FUNCTION note(); ALTER TABLE doc ENABLE ALWAYS TRIGGER each`
)

// bothWays runs a test with a member that applies, and with one that recovers. commit runs one transaction on both nodes.
func bothWays(t *testing.T, setup []string, test func(t *testing.T, p *pair, commit func(sql ...string))) {
	t.Run("apply", func(t *testing.T) {
		p := newPair(t, setup...)
		test(t, p, func(sql ...string) { p.Commit(sql...) })
		p.Same(enforcement)
	})
	t.Run("recovery", func(t *testing.T) {
		p := newPair(t, setup...)
		r, sink := p.Recovery()
		at := uint64(0)
		test(t, p, func(sql ...string) {
			c := p.Committed(sql...)
			at++
			r.Apply(c.GID, at, c.Payload)
			sink.Reach(at)
		})
		p.Same(enforcement)
	})
}

func TestTriggersAndRulesRunAtTheOriginOnly(t *testing.T) {
	testsize.Long(t)
	setup := []string{weakRole, audited, `CREATE FUNCTION bump() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.v := NEW.v + 1; RETURN NEW; END';
		CREATE TRIGGER bump BEFORE INSERT OR UPDATE ON doc FOR EACH ROW EXECUTE FUNCTION bump();
		CREATE TRIGGER once AFTER INSERT OR TRUNCATE ON doc EXECUTE FUNCTION note();
		CREATE TRIGGER replica AFTER INSERT ON doc FOR EACH ROW EXECUTE FUNCTION note();
		CREATE CONSTRAINT TRIGGER late AFTER INSERT ON doc INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION note();
		ALTER TABLE doc ENABLE ALWAYS TRIGGER bump, ENABLE ALWAYS TRIGGER once, ENABLE REPLICA TRIGGER replica, ENABLE ALWAYS TRIGGER late;
		CREATE TABLE parts (id int) PARTITION BY LIST (id); CREATE TABLE part PARTITION OF parts DEFAULT;
		CREATE TRIGGER cloned AFTER INSERT ON parts FOR EACH ROW EXECUTE FUNCTION note(); ALTER TABLE parts ENABLE ALWAYS TRIGGER cloned;
		CREATE TABLE ruled (id int PRIMARY KEY); CREATE RULE also AS ON INSERT TO ruled DO ALSO INSERT INTO trail (what) VALUES ('rule');
		CREATE RULE never AS ON DELETE TO ruled DO INSTEAD NOTHING; ALTER TABLE ruled ENABLE ALWAYS RULE also, ENABLE REPLICA RULE never;
		CREATE FUNCTION logs() RETURNS bool SECURITY DEFINER LANGUAGE sql AS 'INSERT INTO public.trail (what) VALUES (''check'') RETURNING true';
		CREATE TABLE owned (id int PRIMARY KEY CHECK (logs())); ALTER TABLE owned OWNER TO weak`}
	bothWays(t, setup, func(t *testing.T, p *pair, commit func(...string)) {
		commit("INSERT INTO doc VALUES (1, 1)", "INSERT INTO ruled VALUES (1), (2)", "INSERT INTO owned VALUES (1)", "INSERT INTO parts VALUES (1)")
		commit("INSERT INTO doc SELECT g, g FROM generate_series(2, 100) g", "UPDATE doc SET v = 0 WHERE id < 9", "DELETE FROM doc WHERE id > 90",
			"DELETE FROM ruled WHERE id = 1", "INSERT INTO owned VALUES (2)")
		require.Equal(t, 90+1+2, p.Same("doc", "ruled", "owned"))
		p.B.Exec("ANALYZE doc")
		commit("UPDATE doc SET v = 5 WHERE id = 1", "TRUNCATE doc", "INSERT INTO doc VALUES (1, 1)")
		commit(pgtest.Join([]string{"UPDATE doc SET v = 7"}, pgtest.Text("ALTER TABLE doc RENAME TO paper"), []string{"INSERT INTO paper VALUES (2, 2)"})...)
		commit(pgtest.Text("CREATE TABLE copied (LIKE owned INCLUDING CONSTRAINTS)")...)
		require.Greater(t, p.Same("paper", "trail"), 200)
		before := len(p.B.Rows("SELECT FROM trail"))
		p.B.Exec("SELECT setval('trail_id_seq', 1000); DELETE FROM paper")
		require.Len(t, p.B.Rows("SELECT FROM trail"), before+2, "the member's own clients still fire it")
	})
}

func TestSuspendedTriggersLockNothing(t *testing.T) {
	p := newPair(t, audited)
	var all []pgtest.Captured
	for id := range 6 {
		all = append(all, p.Prepare(fmt.Sprintf("INSERT INTO doc VALUES (%d, 0)", id)))
	}
	p.commitSideBySide(all)
	require.Equal(t, 12, p.Same("doc", "trail"))
}

// An internal trigger, which is not suspended, has the member reload the table in the middle of every try.
func TestASuspensionThatLapses(t *testing.T) {
	testsize.Long(t)
	bothWays(t, []string{audited}, func(t *testing.T, p *pair, commit func(...string)) {
		p.B.Exec(`CREATE SEQUENCE tries; SELECT setval('trail_id_seq', 1000);
			CREATE FUNCTION reload() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM nextval('public.tries'), mtm.reload_table(TG_RELID); RETURN NULL; END $$;
			CREATE TRIGGER reload AFTER INSERT ON doc EXECUTE FUNCTION reload(); ALTER TABLE doc ENABLE REPLICA TRIGGER reload;
			UPDATE pg_trigger SET tgisinternal = true WHERE tgname = 'reload'`)
		commit("INSERT INTO doc VALUES (1, 1)", "UPDATE doc SET v = 2")
		require.Equal(t, 3, p.Same("doc", "trail"))
		require.Equal(t, []string{fmt.Sprint("|", executor.MaxLapses+1)}, p.B.Rows("SELECT last_value FROM tries"))
		p.B.Exec("SELECT setval('trail_id_seq', 3, false)") // now the trigger fails, on a duplicate key
		commit("INSERT INTO doc VALUES (2, 1)", "UPDATE doc SET v = 3 WHERE id = 2")
		require.Equal(t, 6, p.Same("doc", "trail"))
	})
}

func TestChecksThatOnlyTheOriginPasses(t *testing.T) {
	testsize.Long(t)
	setup := []string{weakRole, `CREATE TABLE timed (id int PRIMARY KEY, v timestamptz CHECK (v >= now()));
		CREATE TABLE zoned (id int PRIMARY KEY, v timestamptz CHECK (v::date = '2020-01-02'));
		CREATE TABLE by_role (id int PRIMARY KEY, v name CHECK (v = current_user)); GRANT ALL ON by_role TO weak;
		CREATE TABLE by_setting (id int PRIMARY KEY, v int CHECK (v = current_setting('app.tenant')::int)); ALTER TABLE by_setting OWNER TO weak;
		CREATE UNLOGGED TABLE allowed (v int); CREATE FUNCTION is_allowed(int) RETURNS bool STABLE LANGUAGE sql RETURN EXISTS (SELECT FROM allowed WHERE v = $1);
		CREATE TABLE by_table (id int PRIMARY KEY, v int CHECK (is_allowed(v)));
		CREATE DOMAIN future AS timestamptz CHECK (VALUE >= now()); CREATE DOMAIN later AS future; CREATE TYPE boxed AS (at later[]);
		CREATE TABLE in_domain (id int PRIMARY KEY, v future, n int); CREATE TABLE nested (id int PRIMARY KEY, v boxed); ALTER TABLE nested OWNER TO weak;
		CREATE DOMAIN small AS int; CREATE TABLE old (id int PRIMARY KEY, v small, n int); INSERT INTO old VALUES (1, 100, 0);
		ALTER DOMAIN small ADD CHECK (VALUE < 10) NOT VALID; CREATE DOMAIN given AS int NOT NULL; CREATE TABLE nulls (v given);
		CREATE FUNCTION day(timestamptz) RETURNS date IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1::date; END';
		CREATE TABLE days (v timestamptz) PARTITION BY LIST (day(v)); CREATE TABLE day2 PARTITION OF days FOR VALUES IN ('2020-01-02')`}
	bothWays(t, setup, func(t *testing.T, p *pair, commit func(...string)) {
		p.A.Exec("SET app.tenant = 7; SET TimeZone = 'Etc/GMT-9'; INSERT INTO allowed VALUES (1)")
		p.B.Exec("SET TimeZone = 'Etc/GMT-9'")
		for _, ids := range []string{"generate_series(1, 1) g", "generate_series(2, 60) g"} {
			commit("INSERT INTO timed SELECT g, now() FROM "+ids, "INSERT INTO zoned SELECT g, '2020-01-02 01:00' FROM "+ids,
				"SET LOCAL ROLE weak", "INSERT INTO by_role SELECT g, 'weak' FROM "+ids, "RESET ROLE",
				"INSERT INTO by_setting SELECT g, 7 FROM "+ids, "INSERT INTO by_table SELECT g, 1 FROM "+ids,
				"INSERT INTO in_domain SELECT g, now() FROM "+ids, "INSERT INTO nested SELECT g, ROW(ARRAY[now()])::boxed FROM "+ids,
				"INSERT INTO days SELECT '2020-01-02 01:00' FROM "+ids)
		}
		commit("UPDATE in_domain SET n = 1", "UPDATE old SET n = 1", "INSERT INTO nulls SELECT v FROM (SELECT) one LEFT JOIN nulls ON false")
		commit(pgtest.Join([]string{"INSERT INTO timed VALUES (0, now())", "INSERT INTO in_domain VALUES (0, now())"},
			pgtest.Text("CREATE TABLE heir () INHERITS (timed); ALTER DOMAIN future DROP CONSTRAINT future_check"))...)
		require.Equal(t, 8*60+4, p.Same("timed", "zoned", "by_role", "by_setting", "by_table", "in_domain", "nested", "days", "old", "nulls"))
		require.Equal(t, executor.CodeCheckViolation, pgpool.SQLState(postgres.Run(t.Context(), p.B.Conn, "INSERT INTO timed VALUES (-1, '2000-01-01')")))
	})
}

// An immutable check fails on a member only if its definitions differ. That is worth a refusal, but not of what is committed already.
func TestACheckThatOnlyTheMemberHas(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY)")
	p.B.Exec("ALTER TABLE t ADD CHECK (id > 0)")
	c := p.Committed("INSERT INTO t VALUES (0)")
	require.Equal(t, executor.CodeCheckViolation, p.Apply(c).Code)
	p.recoverAll([]pgtest.Captured{c})
	require.Equal(t, 1, p.Same("t"))
}

func TestReferencesThatTheOriginDidNotCheck(t *testing.T) {
	p := newPair(t, "CREATE TABLE up (id int PRIMARY KEY); CREATE TABLE down (id int PRIMARY KEY, up int REFERENCES up); INSERT INTO up VALUES (1)")
	p.Commit("SET LOCAL session_replication_role = replica", "INSERT INTO down SELECT g, g FROM generate_series(10, 60) g")
	c := p.Prepare("SET LOCAL session_replication_role = replica", "INSERT INTO down VALUES (2, 2)", "RESET session_replication_role", "INSERT INTO down VALUES (1, 1)")
	require.Nil(t, p.Apply(c))
	require.Equal(t, "55P03", pgpool.SQLState(postgres.Run(t.Context(), p.B.Conn, "SELECT FROM up FOR UPDATE NOWAIT")), "the parent that is there is locked")
	p.Finish(c.GID, true)
	require.Equal(t, 53, p.Same("down"))
}

// A parent that is deleted and inserted again during the wait for it is there, but its new version would not be locked.
func TestParentsThatAreReplacedMeanwhile(t *testing.T) {
	p := newPair(t, "CREATE TABLE up (id int PRIMARY KEY); CREATE TABLE down (up int REFERENCES up); INSERT INTO up SELECT generate_series(1, 20)")
	for _, n := range []int{1, 20} {
		p.B.Exec("BEGIN; DELETE FROM up WHERE id = 1; INSERT INTO up VALUES (1); PREPARE TRANSACTION 'mtm-2-1-77'")
		c := p.Prepare(fmt.Sprintf("INSERT INTO down SELECT generate_series(1, %d)", n))
		p.Applier.Apply(c.GID, 0, c.Payload)
		for pgtest.Wait(t, p.Sink.Blocks, "Blocked")[0] != c.GID {
		}
		p.B.Exec("COMMIT PREPARED 'mtm-2-1-77'")
		err := pgtest.Wait(t, p.Sink.Applies, "Applied").Err
		require.NotNil(t, err)
		require.Equal(t, mtm.CodeSerialization, err.Code)
		p.Finish(c.GID, false)
	}
}

func TestRenamesBehindRows(t *testing.T) {
	testsize.Long(t)
	setup := `CREATE SCHEMA s; CREATE TYPE kind AS ENUM ('a'); CREATE TABLE s.team (id int, k kind, PRIMARY KEY (id, k));
		CREATE TABLE member (id serial PRIMARY KEY, team int, k kind, CONSTRAINT fk FOREIGN KEY (team, k) REFERENCES s.team);
		INSERT INTO s.team SELECT g, 'a' FROM generate_series(1, 20) g`
	bothWays(t, []string{setup}, func(t *testing.T, p *pair, commit func(...string)) {
		for i, rename := range []string{
			"ALTER TABLE s.team RENAME TO squad", "ALTER TABLE member RENAME team TO squad", "ALTER TABLE s.squad RENAME id TO no",
			"ALTER TYPE kind RENAME VALUE 'a' TO 'b'", "ALTER TYPE kind RENAME TO sort", "ALTER SCHEMA s RENAME TO z",
			"ALTER TABLE z.squad SET SCHEMA public", "ALTER TABLE member RENAME CONSTRAINT fk TO ref", "DROP TABLE squad CASCADE",
		} {
			label := p.A.Rows("SELECT enumlabel FROM pg_enum")[0][1:]
			rows := fmt.Sprintf("INSERT INTO member SELECT nextval('member_id_seq'), g, '%s' FROM generate_series(1, %d) g", label, 1+i%2*19)
			commit(pgtest.Join([]string{rows}, pgtest.Text(rename))...)
		}
		require.Equal(t, 85, p.Same("member"))
	})
}

func TestChecksThatHideWhatTheyDo(t *testing.T) {
	p := newPair(t, `CREATE TABLE trail (n int); CREATE FUNCTION logs() RETURNS bool LANGUAGE sql AS 'INSERT INTO public.trail VALUES (1) RETURNING true';
		CREATE FUNCTION wrapped(int) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN public.logs(); END'; CREATE DOMAIN logged AS int CHECK (logs());
		CREATE TABLE by_wrapper (i int CHECK (wrapped(i))); CREATE TABLE by_cast (i int CHECK (i::logged > 0));
		CREATE TABLE by_row (at timestamptz CHECK ((at, 1) > (date '2026-05-02', 0)))`)
	p.Commit("INSERT INTO by_wrapper VALUES (1)", "INSERT INTO by_cast VALUES (1)",
		"SET LOCAL TimeZone = 'Europe/Berlin'", "INSERT INTO by_row VALUES ('2026-05-02 00:30')")
	require.Equal(t, 3, p.Same("trail", "by_row"))
}
