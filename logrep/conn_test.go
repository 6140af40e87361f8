package logrep_test

import (
	"context"
	"net"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/internal/pg/pgpool"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
)

// TestOwnSessionsHaveNoLimits: what a DBA sets for clients is not for mtm's own sessions, after they forgot everything, too.
func TestOwnSessionsHaveNoLimits(t *testing.T) {
	n := pgtest.NewNode(t, pgtest.ServerA, 1)
	set := n.Rows("SELECT name FROM pg_settings WHERE name IN ('statement_timeout', 'lock_timeout', 'transaction_timeout', " +
		"'idle_session_timeout', 'idle_in_transaction_session_timeout') ORDER BY 1")
	require.Len(t, set, map[bool]int{true: 5, false: 4}[pgtest.ServerA.Version >= 17])
	for _, name := range set {
		n.Exec("DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET " + name[1:] + " = ''7s''', current_database()); END $$")
	}
	for range 2 { // the first learns what the server knows
		conn, err := n.Cfg.Connect(t.Context(), pgpool.Apply, nil)
		require.NoError(t, err)
		defer postgres.CloseConn(conn)
		for _, before := range []string{"SELECT", "DISCARD ALL"} {
			require.NoError(t, postgres.Run(t.Context(), conn, before))
			for _, name := range set {
				rows, err := postgres.Query(t.Context(), conn, "SELECT current_setting($1)", name[1:])
				require.NoError(t, err)
				require.Equal(t, "0", string(rows[0][0]), name)
			}
		}
	}
	conn, err := n.Cfg.Connect(t.Context(), pgpool.Slot, map[string]string{"statement_timeout": "5ms"})
	require.NoError(t, err)
	defer postgres.CloseConn(conn)
	_, err = postgres.Query(t.Context(), conn, "SELECT pg_sleep(100)")
	require.Equal(t, "57014", pgpool.SQLState(err))
}

// TestOwnSessionsFireNoLoginTrigger: what one writes would be on this node only.
func TestOwnSessionsFireNoLoginTrigger(t *testing.T) {
	n := pgtest.NewNode(t, pgtest.ServerA, 1)
	if pgtest.ServerA.Version < 17 {
		return // which has none
	}
	n.Exec("CREATE TABLE logins (who text); CREATE FUNCTION f() RETURNS event_trigger LANGUAGE plpgsql AS " +
		"'BEGIN INSERT INTO logins VALUES (current_setting(''application_name'')); END'; CREATE EVENT TRIGGER l ON login EXECUTE FUNCTION f(); " +
		"ALTER EVENT TRIGGER l ENABLE ALWAYS")
	for _, use := range []pgpool.Use{pgpool.Apply, pgpool.Question} {
		conn, err := n.Cfg.Connect(t.Context(), use, nil)
		require.NoError(t, err)
		rows, err := postgres.Query(t.Context(), conn, "SELECT current_setting('event_triggers')")
		require.NoError(t, err)
		require.Equal(t, "on", string(rows[0][0]))
		postgres.CloseConn(conn)
	}
	client, err := pgconn.Connect(t.Context(), n.Cfg.DSN+" application_name=client")
	require.NoError(t, err)
	require.NoError(t, client.Close(context.Background()))
	require.Equal(t, []string{"|client"}, n.Rows("SELECT who FROM logins"))
}

// TestServersWithoutTLSAreAskedOnce: each attempt in vain costs PostgreSQL a process.
func TestServersWithoutTLSAreAskedOnce(t *testing.T) {
	n := pgtest.NewNode(t, pgtest.ServerA, 1)
	dials := 0
	open := func(dsn string) {
		t.Helper()
		conf, err := pgconn.ParseConfig(dsn)
		require.NoError(t, err)
		conf.LookupFunc = func(context.Context, string) ([]string, error) { return []string{"127.0.0.1"}, nil }
		dial := conf.DialFunc
		conf.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			dials++
			return dial(ctx, network, addr)
		}
		conn, err := pgpool.Open(t.Context(), pgpool.Repair, conf, func() (*pgconn.PgConn, error) { return pgconn.ConnectConfig(t.Context(), conf) })
		require.NoError(t, err)
		postgres.CloseConn(conn)
	}
	conf, err := pgconn.ParseConfig(n.Cfg.DSN)
	require.NoError(t, err)
	dsn := n.Cfg.DSN + " sslmode=prefer host=" + conf.Database // a name by which the server is not known yet
	open(dsn)
	require.Greater(t, dials, 1)
	dials = 0
	open(dsn)
	require.Equal(t, 1, dials)
}
