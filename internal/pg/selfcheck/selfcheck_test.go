package selfcheck_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/internal/pg/pgpool"
	"mtm/internal/pg/selfcheck"
	"mtm/internal/testutil/testpg"
)

var server = &testpg.Server{Settings: []string{
	"autovacuum=off", "max_prepared_transactions=1", "max_connections=10", "max_locks_per_transaction=10", "allow_in_place_tablespaces=on",
}}

func TestMain(m *testing.M) { testpg.Main(m, nil, server) }

func connect(ctx context.Context) (*pgconn.PgConn, error) {
	conf, err := pgconn.ParseConfig(server.DSN("postgres"))
	if err != nil {
		return nil, err
	}
	return pgpool.Open(ctx, pgpool.SelfCheck, conf, func() (*pgconn.PgConn, error) { return pgconn.ConnectConfig(ctx, conf) })
}

// run gives the first value of the last statement, in a new session, which has no file open.
func run(t *testing.T, sql string) (string, error) {
	t.Helper()
	conn, err := connect(t.Context())
	require.NoError(t, err)
	defer func() { _ = conn.Close(t.Context()) }()
	results, err := conn.Exec(t.Context(), sql).ReadAll()
	if err != nil || len(results[len(results)-1].Rows) == 0 {
		return "", err
	}
	return string(results[len(results)-1].Rows[0][0]), nil
}

func must(t *testing.T, sql string) string {
	t.Helper()
	value, err := run(t, sql)
	require.NoError(t, err, sql)
	return value
}

func check(t *testing.T, err error) error { return selfcheck.Suspect(err).Check(t.Context(), connect) }

func TestDamagedFilesAreConfirmed(t *testing.T) {
	garbage := func(path string) error {
		pages, err := os.ReadFile(path)
		copy(pages[min(len(pages), 8192):], bytes.Repeat([]byte("damage"), 100))
		return errors.Join(err, os.WriteFile(path, pages, 0))
	}
	damages := map[string]func(path string) error{
		"missing": os.Remove, "garbage": garbage,
		"short":      func(path string) error { return os.Truncate(path, 8192) },
		"unreadable": func(path string) error { return os.Chmod(path, 0) },
	}
	paths := map[string]string{}
	for name := range damages {
		for _, part := range []string{"", "_pkey"} {
			table := fmt.Sprint(name, len(part))
			must(t, fmt.Sprintf("CREATE TABLE %s (id int PRIMARY KEY); INSERT INTO %[1]s SELECT generate_series(1, 300)", table))
			paths[table] = filepath.Join(server.Dir, "data", must(t, fmt.Sprintf("SELECT pg_relation_filepath('%s%s')", table, part)))
		}
	}
	must(t, "CHECKPOINT")
	server.Stop()
	for table, path := range paths {
		require.NoError(t, damages[table[:len(table)-1]](path))
	}
	require.NoError(t, server.Start())
	for table := range paths {
		_, err := run(t, "SET enable_seqscan = off; SELECT ctid FROM "+table+" WHERE id = 300")
		require.True(t, selfcheck.Suspect(err).IsFile(), "%s: %v", table, err)
		require.Error(t, check(t, err), "%s: %v", table, err)
	}
}

func TestATablespaceThatTakesNoWriteIsConfirmed(t *testing.T) {
	must(t, "CREATE TABLESPACE other LOCATION ''")
	must(t, "CREATE TABLE placed (id int) TABLESPACE other")
	dir := filepath.Dir(filepath.Join(server.Dir, "data", must(t, "SELECT pg_relation_filepath('placed')")))
	require.NoError(t, os.Chmod(dir, 0o500))
	_, err := run(t, "TRUNCATE placed")
	require.True(t, selfcheck.Suspect(err).IsFile(), "%v", err)
	require.Error(t, check(t, err))
	require.NoError(t, os.Chmod(dir, 0o700))
	require.NoError(t, check(t, err))
}

func TestProvokedErrorsAreNotConfirmed(t *testing.T) {
	must(t, `CREATE TABLE t (a int PRIMARY KEY); INSERT INTO t VALUES (1); CREATE TABLE empty (a text);
		CREATE FUNCTION reads(v int) RETURNS bigint IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count(*) FROM public.t WHERE a = v); END';
		CREATE SEQUENCE runs; CREATE FUNCTION probe() RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN nextval(''public.runs''); END';
		CREATE INDEX probed ON t ((a + probe()))`)
	_, err := run(t, "CREATE INDEX ON t (reads(a))")
	require.True(t, selfcheck.Suspect(err).IsFile(), "%v", err)
	runs := must(t, "SELECT last_value FROM runs")
	must(t, `DO $d$ BEGIN ALTER DATABASE postgres SET standard_conforming_strings = off; EXCEPTION WHEN feature_not_supported THEN END $d$;
		ALTER DATABASE postgres SET temp_buffers = 1073741823;
		ALTER DATABASE postgres SET default_transaction_read_only = on`)
	defer must(t, "BEGIN READ WRITE; ALTER DATABASE postgres RESET ALL; COMMIT")
	require.NoError(t, check(t, err))

	for _, healthy := range []string{"t", "probed", "empty", "runs", "pg_class"} {
		message := fmt.Sprintf(`could not extend file "%s"`, must(t, "SELECT pg_relation_filepath('"+healthy+"')"))
		require.NoError(t, check(t, &pgconn.PgError{File: "md.c", Code: "53100", Message: message}), healthy)
	}
	require.Equal(t, runs, must(t, "SELECT last_value FROM runs"), "a check has run a user's function")

	_, err = run(t, fmt.Sprintf(`DO $$ BEGIN RAISE 'could not read block 99 in file "%s"' USING ERRCODE = 'XX001'; END $$`, must(t, "SELECT pg_relation_filepath('t')")))
	require.False(t, selfcheck.Suspect(err).IsFile())
	require.NoError(t, check(t, err))
}

func TestAServerWithoutRoomIsConfirmed(t *testing.T) {
	must(t, "BEGIN; PREPARE TRANSACTION 'last'")
	require.ErrorContains(t, check(t, nil), "max_prepared_transactions")
	must(t, "ROLLBACK PREPARED 'last'")
	require.NoError(t, check(t, nil))

	holder, err := connect(t.Context())
	require.NoError(t, err)
	require.Error(t, holder.Exec(t.Context(), "SELECT pg_advisory_lock(n) FROM generate_series(1, 10000000) n").Close())
	require.ErrorContains(t, check(t, nil), "53200")
	require.NoError(t, holder.Exec(t.Context(), "SELECT pg_advisory_unlock_all()").Close())
	require.NoError(t, holder.Close(t.Context()))

	server.Stop()
	require.Error(t, check(t, nil))
	require.NoError(t, server.Start())
}
