package logrep_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/internal/pg/pgpool"
	"mtm/internal/testutil/testsize"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
)

func TestSessionsKeepTheirPlacesUntilTheyEnd(t *testing.T) {
	testsize.Long(t)
	cfg := pgtest.NewNode(t, pgtest.ServerA, 1).Cfg
	for range pgpool.Size {
		_, err := cfg.Connect(t.Context(), pgpool.Question, map[string]string{"work_mem": "none"})
		require.Equal(t, "22023", pgpool.SQLState(err), "one that cannot be opened keeps no place")
	}
	var open []*pgconn.PgConn
	defer func() {
		for _, conn := range open {
			postgres.CloseConn(conn)
		}
	}()
	for {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		conn, err := cfg.Connect(ctx, pgpool.Question, nil)
		if cancel(); errors.Is(err, pgpool.ErrFull) {
			break
		} else if pgconn.Timeout(err) { // it had a place, and the machine is slow
			continue
		}
		require.NoError(t, err)
		open = append(open, conn)
		require.Less(t, len(open), pgpool.Size)
	}
	postgres.CloseConn(open[0])
	conn, err := cfg.Connect(t.Context(), pgpool.Question, nil)
	require.NoError(t, err)
	open[0] = conn
}

func TestKeptSessionIsReplacedOnlyWhenItMustBe(t *testing.T) {
	node := pgtest.NewNode(t, pgtest.ServerA, 1)
	kept := pgpool.Keep(func(ctx context.Context) (*pgx.Conn, error) { return pgx.Connect(ctx, node.Cfg.DSN) }, "SET work_mem = '7MB'", pgpool.Forever)
	defer kept.Close()
	process := func() (pid string) {
		require.NoError(t, kept.Use(t.Context(), func(conn *pgx.Conn) error {
			return conn.QueryRow(t.Context(), "SELECT pg_backend_pid()::text WHERE current_setting('work_mem') = '7MB'").Scan(&pid)
		}))
		return pid
	}
	fail := func(sql string) {
		require.Error(t, kept.Use(t.Context(), func(conn *pgx.Conn) error {
			_, err := conn.Exec(t.Context(), sql)
			return err
		}))
	}
	first := process()
	fail("SELECT 1 / 0")
	require.Equal(t, first, process())

	fail("BEGIN; SELECT 1 / 0")
	second := process()
	require.NotEqual(t, first, second)

	node.Exec("SELECT pg_terminate_backend(" + second + ", 10000)")
	require.NotEqual(t, second, process())
}

func TestPinnedSessionOutlastsItsLinger(t *testing.T) {
	node := pgtest.NewNode(t, pgtest.ServerA, 1)
	kept := pgpool.Keep(func(ctx context.Context) (*pgx.Conn, error) { return pgx.Connect(ctx, node.Cfg.DSN) }, "SELECT", time.Millisecond)
	defer kept.Close()
	unpin := kept.Pin()
	var session *pgconn.PgConn
	require.NoError(t, kept.Use(t.Context(), func(conn *pgx.Conn) error { session = conn.PgConn(); return nil }))
	closed := func() bool {
		select {
		case <-session.CleanupDone():
			return true
		default:
			return false
		}
	}
	require.Never(t, closed, 50*time.Millisecond, time.Millisecond)
	unpin()
	require.Eventually(t, closed, time.Minute, time.Millisecond)
}
