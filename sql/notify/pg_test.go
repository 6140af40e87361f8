package notify

import (
	"context"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testpg"
)

// server is the PostgreSQL that all tests share. Notifications stay in a database, so a database is a node here.
var server = &testpg.Server{}

func TestMain(m *testing.M) {
	testpg.Main(m, func() error {
		return server.Exec("postgres", "CREATE DATABASE n1", "CREATE DATABASE n2", "CREATE DATABASE n3")
	}, server)
}

func url(database string) string {
	return fmt.Sprintf("postgres://postgres@127.0.0.1:%d/%s?sslmode=disable", server.Port, database)
}

func connect(t *testing.T, node int) *pgx.Conn {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), url(fmt.Sprintf("n%d", node)))
	require.NoError(t, err)
	t.Cleanup(func() { conn.Close(context.Background()) })
	return conn
}

func exec1(t *testing.T, conn *pgx.Conn, sql string, args ...any) {
	t.Helper()
	_, err := conn.Exec(t.Context(), sql, args...)
	require.NoError(t, err, "%s", sql)
}
