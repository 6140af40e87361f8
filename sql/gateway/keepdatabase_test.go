package gateway

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/sql/statement"
)

func TestReplicatedDatabaseIsKept(t *testing.T) {
	h := start(t, func(c *Config) { c.Database = "kept" })
	h.run(t, "create database kept", "drop database if exists kept")
	h.run(t, "create database kept2", "drop database if exists kept2")
	conn, err := pgx.Connect(bg, h.url("postgres"))
	require.NoError(t, err)
	defer func() { require.NoError(t, conn.Close(bg)) }()
	simple := func(text string) error { return conn.PgConn().Exec(bg, text).Close() }
	extended := func(text string) error { return conn.PgConn().ExecParams(bg, text, nil, nil, nil, nil).Read().Err }

	for _, text := range []string{
		"drop database kept", `DROP /* a /* b */ */ DATABASE IF EXISTS "kept" WITH (FORCE);`, "drop database KEPT", `drop database U&"k\0065pt"`,
		"/*" + strings.Repeat("x", 200_000) + "*/ drop database kept",
		"alter database kept rename to other", "alter database kept with connection limit 5 allow_connections = off",
		"do $$ begin execute format('alter database %I allow_connections false', 'kept'); end $$",
		"update pg_database set datallowconn = 'false' where datname = 'kept'",
	} {
		require.ErrorContains(t, simple(text), "55006", text[max(len(text)-80, 0):])
		require.ErrorContains(t, extended(text), "55006", text[max(len(text)-80, 0):])
	}
	require.ErrorContains(t, simple("select 1; alter database kept rename to other"), "55006")
	if pg.HasSetting("standard_conforming_strings", "off") {
		require.NoError(t, simple("set standard_conforming_strings = off"))
		require.ErrorContains(t, simple(`select '\''; alter database kept rename to other; -- '`), "55006")
	}
	padding := "/*" + strings.Repeat("x", statement.MaxText) + "*/"
	require.Error(t, simple(padding+"drop database kept"))
	require.Error(t, extended("drop database kept"+padding))
	require.Equal(t, 1, h.direct(t, "select count(*) from pg_database where datname = 'kept' and datallowconn"))

	for _, text := range []string{
		padding + "select 'a database'", "select 'drop database kept'", "alter database kept allow_connections true", "alter database kept set work_mem = '5MB'",
		"update pg_database set datallowconn = true where datname = 'kept'", "alter database kept2 allow_connections false", "drop database kept2",
	} {
		require.NoError(t, simple(text), text[max(len(text)-80, 0):])
	}
}
