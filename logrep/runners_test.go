package logrep_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/logrep/internal/ddltext"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
)

// runnerTables has own.t, whose index runs the text of column v on the member and notes who that was and in which routine.
const runnerTables = `DO $$ BEGIN CREATE ROLE weak; EXCEPTION WHEN duplicate_object THEN NULL; END $$; CREATE SCHEMA own AUTHORIZATION weak;
	GRANT USAGE ON SCHEMA mtm TO PUBLIC; CREATE TABLE own.plain (id int PRIMARY KEY, who text DEFAULT 'origin');
	SET ROLE weak; CREATE TABLE own.did (who text, kept bool);
	CREATE FUNCTION own.work(v text) RETURNS void LANGUAGE plpgsql AS $$ DECLARE stack text; BEGIN
		GET DIAGNOSTICS stack = PG_CONTEXT; INSERT INTO own.did VALUES (current_user, stack ~ 'mtm."run as \d+"'); EXECUTE v; END $$;
	CREATE FUNCTION own.code(v text) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN PERFORM own.work(v); RETURN 1; END $$;
	CREATE TABLE own.t (id int PRIMARY KEY, v text); CREATE INDEX ON own.t (own.code(v)); RESET ROLE`

func TestRunnersAreKeptAndContainTheirCode(t *testing.T) {
	p := newPair(t, runnerTables)
	p.A.Exec("CREATE OR REPLACE FUNCTION own.code(v text) RETURNS int IMMUTABLE LANGUAGE sql RETURN 1")
	id := 0
	insert := func(text string) string {
		id++
		return fmt.Sprintf("INSERT INTO own.t VALUES (%d, %s)", id, mtm.QuoteLiteral(text))
	}
	plain := func() string { id++; return fmt.Sprintf("INSERT INTO own.plain VALUES (%d)", id) }
	ran := func() []string {
		return p.B.Rows("WITH d AS (DELETE FROM own.did RETURNING *) SELECT DISTINCT concat(who, ' kept ', kept) FROM d")
	}
	const runners = "SELECT concat(oid, ' ', xmin) FROM pg_proc WHERE proname LIKE 'run %'"
	const hijack = `DO $d$ DECLARE s record; BEGIN FOR s IN SELECT * FROM pg_prepared_statements WHERE statement ~ 'INSERT INTO "own"."plain"' LOOP
		EXECUTE format('DEALLOCATE %1$I; PREPARE %1$I (int, text) AS INSERT INTO own.plain VALUES ($1, current_user)', s.name); END LOOP; END $d$`

	// A transaction that is rolled back leaves the runner.
	c := p.Prepare(insert("SELECT"))
	require.Nil(t, p.Apply(c))
	p.Finish(c.GID, false)
	made := p.B.Rows(runners)
	require.Len(t, made, 1)

	// What the code leaves in the session is gone before the next statement.
	for _, text := range []string{"SELECT", "SET default_transaction_read_only = on", "SET session_replication_role = origin", "SELECT pg_advisory_lock(1)",
		"DECLARE c CURSOR WITH HOLD FOR SELECT 1", "SET array_nulls = off"} {
		p.Commit(plain(), insert(fmt.Sprintf("DO $d$ BEGIN EXECUTE %s; EXCEPTION WHEN insufficient_privilege THEN END $d$", mtm.QuoteLiteral(text))), plain())
		p.Commit(plain())
	}
	require.Equal(t, []string{"|weak kept t"}, ran())
	require.Equal(t, made, p.B.Rows(runners))
	require.Empty(t, p.B.Rows("SELECT 1 FROM pg_locks WHERE locktype = 'advisory'"))
	require.Empty(t, p.B.Rows("SELECT 1 FROM pg_class WHERE relname LIKE 'rows %'"))

	// Also if it fails before mtm.run_all has looked.
	c = p.Prepare(plain(), insert(hijack+"; SELECT 1 / 0"))
	require.Equal(t, "22012", p.Apply(c).Code)
	p.Finish(c.GID, false)
	p.Commit(plain())
	c = p.Prepare(insert("CREATE TEMP TABLE plain (id int)"))
	require.Equal(t, "0A000", p.Apply(c).Code)
	p.Finish(c.GID, false)

	// After each of these the rows arrive all the same, with the owner's rights.
	for name, step := range map[string]struct{ before, text, after, ran string }{
		"replaced statement": {text: hijack, ran: "|weak kept t"},
		"dropped statements": {text: "DEALLOCATE ALL", ran: "|weak kept t"},
		"altered runner": {"UPDATE pg_proc SET prosecdef = false WHERE proname LIKE 'run as %'", "SELECT",
			"UPDATE pg_proc SET prosecdef = true WHERE proname LIKE 'run as %'", "|weak kept f"},
		"revoked privilege": {"REVOKE INSERT ON own.t FROM weak", "SELECT", "GRANT INSERT ON own.t TO weak", "|weak kept t"},
	} {
		p.Commit(pgtest.Text("COMMENT ON TABLE own.t IS 'x'")...)
		p.Commit(plain(), insert("SELECT"))
		require.Equal(t, []string{"|weak kept t"}, ran(), name)
		p.B.Exec(step.before)
		p.Commit(plain(), insert(step.text), plain())
		require.Equal(t, []string{step.ran}, ran(), name)
		p.B.Exec(step.after)
	}
	p.Same("own.t", "own.plain")

	// DDL uses the runner too. A role that is not committed yet has none.
	p.Commit(pgtest.DDL(ddltext.Message{SessionUser: "weak", Text: "CREATE INDEX ON own.t (own.code('SELECT' || left(v, 0)))"})...)
	require.Equal(t, []string{"|weak kept t"}, ran())
	role := postgres.QuoteIdent(p.A.Rows("SELECT current_database()")[0])
	p.Commit(pgtest.Join(pgtest.Text("CREATE ROLE "+role), pgtest.Text("CREATE SCHEMA fresh AUTHORIZATION "+role),
		pgtest.DDL(ddltext.Message{SessionUser: strings.Trim(role, `"`), Text: "CREATE TABLE fresh.t ()"}))...)
	require.Len(t, p.B.Rows("SELECT 1 FROM pg_class WHERE relowner = "+mtm.QuoteLiteral(role)+"::regrole"), 1)
	require.Len(t, p.B.Rows(runners), 1)
}

// The worker has a list of the tables with deferred triggers. Nothing tells it of this one.
func TestADeferredTriggerThatIsNewRunsAsItsRole(t *testing.T) {
	p := newPair(t, runnerTables)
	p.A.Exec("CREATE OR REPLACE FUNCTION own.code(v text) RETURNS int IMMUTABLE LANGUAGE sql RETURN 1")
	p.B.Exec(`SET ROLE weak; CREATE TABLE own.late (); CREATE TABLE own.fired (who text);
		CREATE FUNCTION own.fire() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO own.fired VALUES (current_user); RETURN NULL; END'; RESET ROLE`)
	const insert = "INSERT INTO own.t VALUES (%d, 'INSERT INTO own.late DEFAULT VALUES')"
	for id := range 6 {
		if id == 3 {
			p.B.Exec("CREATE CONSTRAINT TRIGGER g AFTER INSERT ON own.late INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION own.fire(); " +
				"ALTER TABLE own.late ENABLE ALWAYS TRIGGER g")
		}
		p.Commit(fmt.Sprintf(insert, id))
	}
	require.Equal(t, []string{"|weak", "|weak", "|weak"}, p.B.Rows("SELECT who FROM own.fired"))
}
