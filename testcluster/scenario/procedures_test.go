package scenario

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testpg"
	"mtm/testcluster"
)

const batchRoles = `CREATE ROLE batcher LOGIN; CREATE ROLE stranger; GRANT CREATE ON SCHEMA public TO batcher; CREATE SCHEMA closed; CREATE SCHEMA other AUTHORIZATION batcher;
	CREATE PROCEDURE closed.p() LANGUAGE plpgsql AS 'BEGIN COMMIT; END'; CREATE PROCEDURE forbidden() LANGUAGE plpgsql AS 'BEGIN COMMIT; END';
	REVOKE ALL ON PROCEDURE forbidden FROM public`

const batchSchema = `CREATE TABLE done (id serial PRIMARY KEY, n int CHECK (n <> 5)); CREATE TABLE late (n int PRIMARY KEY, up int REFERENCES late INITIALLY DEFERRED);
	CREATE PROCEDURE batch(n int) LANGUAGE plpgsql AS $$ BEGIN INSERT INTO done (n) VALUES (batch.n); IF n % 2 = 1 THEN COMMIT; ELSE ROLLBACK; END IF; END $$;
	CREATE PROCEDURE batch(n text) LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE 'text %', n; COMMIT; END $$;
	CREATE PROCEDURE batches(first int, last int, INOUT ran int DEFAULT 0) LANGUAGE plpgsql AS $$
		#variable_conflict use_variable
		BEGIN FOR n IN first..last LOOP
			CALL batch(n); ran := ran + 1;
			IF n = 13 THEN RETURN; END IF;
		END LOOP; END; -- the end $$;
	CREATE PROCEDURE other.down(n int, OUT depth int) LANGUAGE plpgsql AS $$ BEGIN depth := 0;
		IF n > 0 THEN INSERT INTO done (n) VALUES (n); COMMIT; CALL other.down(n - 1, depth); depth := depth + 1; END IF; END $$;
	CREATE PROCEDURE leaves(int, VARIADIC more int[]) LANGUAGE plpgsql AS $$ BEGIN
		INSERT INTO done (n) VALUES ($1); COMMIT; INSERT INTO done (n) SELECT unnest(more) WHERE leaves.found; EXIT leaves; END $$;
	CREATE FUNCTION holds(n int) RETURNS bool LANGUAGE plpgsql AS $$ BEGIN
		EXECUTE format('DECLARE %I CURSOR WITH HOLD FOR SELECT mtm.await_commit(0)', random()); RETURN true; END $$;
	CREATE DOMAIN holding AS int CHECK (holds(VALUE)); CREATE PROCEDURE held(n holding) LANGUAGE plpgsql AS 'BEGIN CALL batch(n::int); END';
	CREATE PROCEDURE other.in(n int) LANGUAGE plpgsql AS 'BEGIN PERFORM note(n); COMMIT; END';
	CREATE PROCEDURE swallows() LANGUAGE plpgsql AS 'BEGIN PERFORM note(3); ASSERT true, loop commit; END';
	CREATE PROCEDURE definer() LANGUAGE plpgsql SECURITY DEFINER AS 'BEGIN COMMIT; END';
	CREATE PROCEDURE in_sql(n int) LANGUAGE sql AS 'INSERT INTO done (n) VALUES (n)';
	CREATE FUNCTION note(n int) RETURNS int LANGUAGE sql AS 'INSERT INTO done (n) VALUES (n) RETURNING n';
	CREATE FUNCTION batch(n numeric) RETURNS int RETURN 1;
	CREATE FUNCTION run(sql text) RETURNS void LANGUAGE plpgsql AS 'BEGIN EXECUTE sql; END';
	CREATE PROCEDURE twice(int, OUT int) LANGUAGE plpgsql AS 'BEGIN COMMIT; $2 := 2 * $1; END';
	CREATE PROCEDURE log(n int, what text) LANGUAGE plpgsql AS 'BEGIN PERFORM note(n); COMMIT; END';
	CREATE PROCEDURE careful(n int) LANGUAGE plpgsql AS 'BEGIN PERFORM note(n); EXCEPTION WHEN others THEN ROLLBACK; RAISE; END';
	CREATE PROCEDURE other.careful(n int) LANGUAGE plpgsql AS 'BEGIN PERFORM note(-n); END';
	CREATE PROCEDURE purge(n int) LANGUAGE plpgsql AS 'BEGIN COMMIT; PERFORM note(1); END';
	CREATE PROCEDURE other.purge(n int, m int DEFAULT 0) LANGUAGE plpgsql AS 'BEGIN COMMIT; PERFORM note(2); END';
	CREATE PROCEDURE other.purge(VARIADIC n text[]) LANGUAGE plpgsql AS 'BEGIN COMMIT; PERFORM note(3); END';
	CREATE PROCEDURE purge(n text, m text) LANGUAGE plpgsql AS 'BEGIN COMMIT; PERFORM note(4); END';
	CREATE PROCEDURE finds(OUT found bool) LANGUAGE plpgsql AS 'BEGIN PERFORM note(1); PERFORM note(found::int); IF false THEN COMMIT; END IF; END';
	CREATE PROCEDURE reads() LANGUAGE plpgsql AS 'BEGIN SET TRANSACTION READ ONLY; END';
	CREATE PROCEDURE purges() LANGUAGE plpgsql AS 'BEGIN CALL purge(1); END';
	CREATE PROCEDURE spans(n int, pad text DEFAULT '') LANGUAGE plpgsql AS 'BEGIN PERFORM note(n); COMMIT; PERFORM note(n + 1 + length(pad)); END';
	CREATE TABLE chain (n int); CREATE FUNCTION extend() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
		INSERT INTO chain SELECT NEW.n - 1 WHERE NEW.n > 0; PERFORM note(100 + NEW.n); RAISE NOTICE 'as %', current_user; RETURN NULL; END $$;
	CREATE CONSTRAINT TRIGGER extend AFTER INSERT ON chain INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION extend()`

// asOnOneServer are statements whose results, errors, notices and rows must be those of a plain PostgreSQL.
var asOnOneServer = []string{
	"CALL batches(1, 6)",
	"CALL batches(last => 20, first => 11)",
	`CALL"batch"('x'::text)`,
	"DO'BEGIN RESET ALL; COMMIT; PERFORM note(CASE WHEN true THEN call IS NULL END::int) FROM (SELECT 1) c (call); END'",
	"CALL other.down(3, NULL)",
	"CALL batches(note(7), 7)",
	"CALL batches(1)",
	"CALL batches(1, nothing)",
	"DO $$ BEGIN CALL in_sql(1); COMMIT; CALL in_sql(2); ROLLBACK; CALL in_sql(3); END $$",
	"DO LANGUAGE plpgsql 'BEGIN PERFORM note(1); DO ''BEGIN COMMIT; PERFORM note(2); END''; ROLLBACK; END'",
	"DO $$ DECLARE r record; BEGIN FOR r IN SELECT note(g) FROM generate_series(1, 3) g LOOP COMMIT; PERFORM note(10 * r.note); END LOOP; END $$",
	"DO $$ DECLARE n int; BEGIN INSERT INTO done (n) VALUES (1), (2); COMMIT; GET DIAGNOSTICS n = ROW_COUNT; RAISE NOTICE '% %', n, FOUND; END $$",
	"DO $$ BEGIN COMMIT; SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; PERFORM note(1); COMMIT AND CHAIN; " +
		"RAISE NOTICE '%', current_setting('transaction_isolation'); COMMIT; RAISE NOTICE '%', current_setting('transaction_isolation'); END $$",
	"DO $$ BEGIN COMMIT; SET TRANSACTION READ ONLY; PERFORM FROM done; COMMIT; PERFORM note(1); END $$",
	"DO $$ BEGIN PERFORM note(1); COMMIT; BEGIN PERFORM note(2); COMMIT; EXCEPTION WHEN invalid_transaction_termination THEN RAISE NOTICE '%', SQLERRM; END; END $$",
	"DO $$ BEGIN PERFORM note(1); COMMIT; PERFORM note(5); EXCEPTION WHEN check_violation THEN PERFORM note(6); COMMIT; END $$",
	"DO $$ BEGIN BEGIN PERFORM note(5); EXCEPTION WHEN check_violation THEN PERFORM note(6); COMMIT; RETURN; END; PERFORM note(7); END $$",
	"DO $$ BEGIN PERFORM note(1); COMMIT; PERFORM note(2); INSERT INTO late VALUES (1, 2); COMMIT; END $$",
	"DO $$ BEGIN INSERT INTO chain VALUES (2); COMMIT; SET CONSTRAINTS ALL IMMEDIATE; INSERT INTO chain VALUES (0); COMMIT; END $$",
	"DO $$ DECLARE commit int := 1; t text := 'made'; BEGIN commit := commit + 1; EXECUTE 'CREATE TABLE ' || t || ' (n int)'; COMMIT; " +
		"INSERT INTO made VALUES (commit); COMMIT; INSERT INTO done (n) TABLE made; DROP TABLE made; END $$",
	"DO $$ BEGIN CREATE TEMPORARY TABLE todo AS SELECT 8 n; COMMIT; INSERT INTO done (n) TABLE todo; NOTIFY progress; COMMIT; DROP TABLE todo; END $$",
	"DO $$ BEGIN PERFORM lo_from_bytea(4711, 'abc'); COMMIT; PERFORM note(length(lo_get(4711))); PERFORM lo_unlink(4711); END $$",
	"DO $$ BEGIN PERFORM note(1); COMMIT; CALL definer(); END $$",
	"DO $$ BEGIN PERFORM note(1); COMMIT; EXECUTE 'CALL batch(3)'; END $$",
	"DO $$ BEGIN CALL other.in(1); ROLLBACK; END $$",
	"DO $$ BEGIN COMMIT; PERFORM note(CASE WHEN true THEN call BETWEEN (1) AND 2 END::int) FROM (SELECT 1) c (call); END $$",
	"DO $$ BEGIN COMMIT; SET TRANSACTION READ ONLY; COMMIT AND CHAIN; PERFORM note(1); END $$",
	"CALL forbidden()",
	"DO $$ BEGIN CALL closed.p(); END $$",
	"BEGIN; CALL batch(1); COMMIT",
	`SELECT note(1), '\;'`,
	`SELECT '\;', nothing`,
	`DO $$ BEGIN RAISE NOTICE '\n'; PERFORM note(1); END $$`,
	"DO $$ BEGIN PERFORM note(1); COMMIT; SET LOCAL search_path = other; CALL batch(3); END $$",
	"DO $$ DECLARE n int; call record; BEGIN FOR call IN SELECT 1 n LOOP PERFORM note(call.n); COMMIT; END LOOP; END $$",
	"CALL twice(21, NULL)",
	"CALL postgres.public.batch(1)",
	`CALL batch(';\')`,
	"CALL batch(1.5)", // a function
	"CALL log(1, 'x')",
	"CALL log(n => 1, what => 'x')",
	// No COMMIT or ROLLBACK is reached.
	"CALL careful(1)",
	"DO $$ BEGIN SET LOCAL search_path = other, public; CALL careful(1); EXCEPTION WHEN check_violation THEN ROLLBACK; END $$",
	"DO $$ BEGIN EXECUTE 'DECLARE c CURSOR WITH HOLD FOR SELECT 1'; CALL careful(1); END $$",
	"CLOSE c",
	"DO $$ BEGIN CALL careful(1); SET TRANSACTION READ ONLY; END $$",
	"CALL careful(5)",
	"CALL finds(NULL)",
	"DO $$ BEGIN IF false THEN COMMIT; END IF; CALL reads(); PERFORM note(1); END $$",
	"DO $$ BEGIN\nCOMMIT; CALL batch(1);\nPERFORM note(1)); COMMIT; END $$",
}

// unforeseen are attempts to commit without the hooks. Each must fail with the code, and leave only the first row.
var unforeseen = map[string]string{
	"CREATE OR REPLACE PROCEDURE in_sql(n int) LANGUAGE plpgsql AS 'BEGIN COMMIT; END'; CALL in_sql(1)": "2D000",
	"CREATE PROCEDURE pg_temp.p() LANGUAGE plpgsql AS 'BEGIN COMMIT; END'; CALL pg_temp.p()":            "2D000",
	`DO E'BEGIN \103OMMIT; END'`:                                                      "2D000",
	"PERFORM mtm.arm_commit(0); SET CONSTRAINTS ALL IMMEDIATE":                        "0A000",
	"CALL U&\"batch\" UESCAPE '' --\n'!' (3)":                                         "2D000",
	"CALL swallows()":                                                                 "42601",
	"PERFORM mtm.arm_commit(0); COMMIT":                                               "0A000",
	"EXECUTE 'DECLARE c CURSOR WITH HOLD FOR SELECT note(3)'; COMMIT":                 "0A000",
	"ROLLBACK; SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; PERFORM note(2); COMMIT": "0A000",
	"SET LOCAL search_path = other, public; CALL purge(1)":                            "2D000",
	"RAISE INFO 'x commit' USING ERRCODE = 'MTM03'; PERFORM mtm.await_commit(0)":      "40000",
}

// batcher is a session of an ordinary role that keeps what it is told.
type batcher struct {
	*pgx.Conn
	told []string
}

func newBatcher(t *testing.T, url string) *batcher {
	t.Helper()
	config, err := pgx.ParseConfig(url)
	require.NoError(t, err)
	b := &batcher{}
	config.User, config.OnNotice = "batcher", func(_ *pgconn.PgConn, n *pgconn.Notice) { b.told = append(b.told, n.Message) }
	b.Conn, err = pgx.ConnectConfig(t.Context(), config)
	require.NoError(t, err)
	t.Cleanup(func() { _ = b.PgConn().Conn().Close() })
	return b
}

const doneRows = "SELECT coalesce(string_agg(n::text, ' ' ORDER BY id), '') FROM done"

// outcome runs sql on an empty table.
func (b *batcher) outcome(t *testing.T, sql string, extended bool) []string {
	t.Helper()
	execSQL(t, b.Conn, "DELETE FROM done")
	b.told = nil
	var results []*pgconn.Result
	var err error
	if extended && !strings.HasPrefix(sql, "BEGIN") {
		result := b.PgConn().ExecParams(t.Context(), sql, nil, nil, nil, nil).Read()
		results, err = append(results, result), result.Err
	} else {
		results, err = b.PgConn().Exec(t.Context(), sql).ReadAll()
	}
	if failure := (*pgconn.PgError)(nil); errors.As(err, &failure) {
		b.told = append(b.told, fmt.Sprint(failure.Code, " ", failure.Message, " at ", failure.Position))
	} else {
		require.NoError(t, err)
		b.told = append(b.told, fmt.Sprintf("%s %q", results[0].CommandTag, results[0].Rows))
	}
	if b.PgConn().TxStatus() != 'I' {
		execSQL(t, b.Conn, "ROLLBACK")
	}
	return append(b.told, one[string](t, b.Conn, doneRows))
}

func TestProceduresCommit(t *testing.T) {
	t.Parallel()
	c, plainURL := testcluster.Start(t, testcluster.Options{NoProxy: true}), fmt.Sprintf("postgres://postgres@127.0.0.1:%d/postgres", testpg.New(t).Port)
	admin, err := pgx.Connect(t.Context(), plainURL)
	require.NoError(t, err)
	execSQL(t, admin, batchRoles)
	require.NoError(t, admin.Close(t.Context()))
	execSQL(t, c.Node(1).Connect(), batchRoles)
	plain, db, peer := newBatcher(t, plainURL), newBatcher(t, c.Node(1).URL()), c.Node(2).Connect()
	execSQL(t, plain.Conn, batchSchema)
	execSQL(t, db.Conn, batchSchema)

	for i, sql := range append(asOnOneServer, asOnOneServer...) {
		want := plain.outcome(t, sql, i >= len(asOnOneServer))
		require.Equal(t, want, db.outcome(t, sql, i >= len(asOnOneServer)), sql)
		require.Equal(t, want[len(want)-1], one[string](t, peer, doneRows), sql)
	}
	for attempt, code := range unforeseen {
		told := db.outcome(t, "DO $do$ BEGIN PERFORM note(1); COMMIT; PERFORM note(2); "+attempt+"; END $do$", false)
		require.Equal(t, code, told[len(told)-2][:5], "%s: %s", attempt, told)
		requireOnAll(t, c, "1", doneRows)
	}
	require.Equal(t, []string{"CALL []", "1 2 3"}, db.outcome(t, "CALL leaves(1, 2, 3)", false))
	requireOnAll(t, c, "1 2 3", doneRows)
	callsWithParameters(t, db)
	t.Run("batches", func(t *testing.T) { callsInBatches(t, c, plain, db) })
	t.Run("sizes", func(t *testing.T) { callsOfAnySize(t, c, db) })
	t.Run("paths", func(t *testing.T) { callsResolveAlike(t, c, plain, db) })
	t.Run("copies", func(t *testing.T) { copiesFollowOriginals(t, c, db) })
	t.Run("unreached", func(t *testing.T) { unreachedEndsChangeNothing(t, c, db) })
	t.Run("conflicts", func(t *testing.T) { lostConflictsAre40001(t, c, db) })
	callIsInterrupted(t, c, db)
	callTakesLocks(t, c, db)
	locksFollowTransactions(t, c, db)
	textHidesNoCommit(t, c)
	callUpdatesVirtualColumns(t, c, db)
	c.RequireEqual()
}

func callsWithParameters(t *testing.T, db *batcher) {
	t.Helper()
	execSQL(t, db.Conn, "DELETE FROM done")
	for _, first := range []int{21, 31} { // the second call binds a statement that is prepared already
		require.Equal(t, 103, one[int](t, db.Conn, "CALL batches($1, $2, $3)", first, first+2, 100))
	}
	require.Equal(t, "21 23 31 33", one[string](t, db.Conn, doneRows))

	require.Equal(t, "0A000", sqlState(execIn(t.Context(), db.Conn, false, "CALL held($1)", 7)), "a cursor that the Bind has declared")

	var failure *pgconn.PgError
	_, err := db.Exec(t.Context(), "CALL batches($1, 5)", 5)
	require.ErrorAs(t, err, &failure)
	require.Regexp(t, `\nPL/pgSQL function batch\(integer\) line 1 at SQL statement\nSQL statement "CALL +batch\(n\)"\n`+
		`PL/pgSQL function batches\(integer,integer,integer\) line 4 at CALL$`, failure.Where)
}

// callIsInterrupted cancels a procedure that does nothing but commit, so at any step of a commit.
func callIsInterrupted(t *testing.T, c *testcluster.Cluster, db *batcher) {
	t.Helper()
	peer := c.Node(2).Connect()
	for round := range 12 {
		execSQL(t, db.Conn, "DELETE FROM done")
		execSQL(t, db.Conn, fmt.Sprintf("SET statement_timeout = %d", round%2*(300+7*round)))
		ended := sendAside(t, db.Conn, "DO $$ BEGIN FOR n IN 6..1000000 LOOP PERFORM note(n); COMMIT; END LOOP; END $$")
		if round%2 == 0 {
			await(t, c, "two batches", func() error { return peer.QueryRow(t.Context(), "SELECT FROM done WHERE n = 7").Scan() })
			require.NoError(t, db.PgConn().CancelRequest(t.Context()))
		}
		require.Equal(t, "57014", sqlState(<-ended))
		execSQL(t, db.Conn, "RESET statement_timeout")
		requireOnAll(t, c, one[string](t, db.Conn, doneRows), doneRows)
		require.True(t, one[bool](t, peer, "SELECT count(*) = coalesce(max(n), 5) - 5 AND count(*) = count(DISTINCT n) FROM done"))
	}
}

// callTakesLocks guards a job by an advisory lock, as pg_partman does.
func callTakesLocks(t *testing.T, c *testcluster.Cluster, db *batcher) {
	t.Helper()
	const job = "DO $$ BEGIN %s IF pg_try_advisory_lock(7) THEN RAISE NOTICE 'mine'; COMMIT; %s END IF; END $$"
	rival := newBatcher(t, c.Node(2).URL())
	execSQL(t, rival.Conn, "SELECT pg_advisory_lock(7)")
	for _, first := range []string{"", "COMMIT;", "COMMIT; SET TRANSACTION READ ONLY;"} {
		require.Equal(t, []string{"DO []", ""}, db.outcome(t, fmt.Sprintf(job, first, "PERFORM note(1);"), false), first)
	}
	told := db.outcome(t, "DO $$ BEGIN COMMIT; SET LOCAL lock_timeout = 200; PERFORM pg_advisory_lock(7), pg_sleep(3600); END $$", false)
	require.Equal(t, []string{"55P03", ""}, []string{told[len(told)-2][:5], told[len(told)-1]})
	require.Zero(t, one[int](t, c.Node(1).ConnectPg(), "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objid = 7"))

	execSQL(t, rival.Conn, "SELECT pg_advisory_unlock(7)")
	require.Equal(t, []string{"mine", "DO []", "1"}, db.outcome(t, fmt.Sprintf(job, "", "PERFORM note(1), pg_advisory_xact_lock(8); COMMIT;"), false))
	require.False(t, one[bool](t, rival.Conn, "SELECT pg_try_advisory_lock(7)"))
	execSQL(t, rival.Conn, "SELECT pg_advisory_xact_lock(8)")
	db.outcome(t, "DO $$ BEGIN COMMIT; PERFORM pg_advisory_unlock(7); END $$", false)
	execSQL(t, rival.Conn, "SELECT pg_advisory_xact_lock(7)")
}
