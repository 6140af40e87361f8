package gateway

import (
	"context"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
)

// writingScripts each end in the commit of a write, by all ways that the gateway has. "|" separates requests.
var writingScripts = []string{
	"insert into t values (1, 'x')", "insert into t values (1, 'x')", // the second with PREPARE in one write
	"insert into mine values (1)",
	"create table never (a int)",
	"update pg_class set relname = 'never' where relname = 'mine'",
	"begin|insert into t values (1, 'x')|commit",
	"begin|insert into mine values (1)|commit",
	"begin|insert into mine values (1)|commit and chain",
	"begin|insert into mine values (1)|declare c cursor with hold for select 1|commit",
	"begin|insert into t values (1, 'x')|notify x|commit",
	"begin|insert into t values (1, 'x')|prepare transaction 'x'",
}

// lastError runs a script by one protocol, up to its first error.
func lastError(conn *pgx.Conn, script string, extended bool) (err error) {
	for sql := range strings.SplitSeq(script, "|") {
		if extended {
			err = conn.PgConn().ExecParams(bg, sql, nil, nil, nil, nil).Read().Err
		} else {
			err = execIn(conn)(sql)
		}
		if err != nil {
			break
		}
	}
	return err
}

func TestNoWriteCommitsWhileTheSchemaIsOutdated(t *testing.T) {
	before := start(t)
	fresh(t, before)
	before.run(t, "create unlogged table mine (a int)", "drop table mine")
	require.NoError(t, lastError(before.connect(t, pgx.QueryExecModeExec), "begin|insert into t values (7, 'x')|prepare transaction 'waits'", false))
	before.run(t, "update mtm.version set functions = 'old ' || functions", "update mtm.version set functions = replace(functions, 'old ', '')")

	h := start(t)
	conn := h.connect(t, pgx.QueryExecModeExec)
	require.NoError(t, execIn(conn)("rollback prepared 'waits'"), "the upgrade may be waiting for it")
	require.Equal(t, 1, h.rollbackPrepared(t), "fakeCommits carries out no order")
	for _, script := range writingScripts {
		for _, extended := range []bool{false, true} {
			err := lastError(conn, script, extended)
			require.Equal(t, "57P03", code(err), script)
			require.ErrorContains(t, err, "schema mtm", script)
			require.Equal(t, byte('I'), conn.PgConn().TxStatus(), script)
		}
	}
	require.Zero(t, h.direct(t, "select (select count(*) from t) + (select count(*) from mine)"))
	mustExec(t, conn)("begin; select from t; commit")

	h.run(t, "update mtm.version set functions = replace(functions, 'old ', '')", "select")
	mustExec(t, conn)("insert into t values (1, 'x')")
}

func TestNoWriteCommitsWithoutTheSchema(t *testing.T) {
	start(t).run(t, "create database bare", "drop database bare with (force)")
	require.NoError(t, pg.Exec("bare", "create table t (id int, v text)", "create unlogged table mine (a int)"))
	inBare := func(url string) string { return strings.Replace(url, "/postgres?", "/bare?", 1) }
	h := start(t, func(c *Config) {
		c.Database = "bare"
		c.Connect = func(ctx context.Context) (*pgx.Conn, error) { return pgx.Connect(ctx, inBare(directURL("postgres"))) }
	})
	conn := openSession(t, inBare(h.url("postgres")))
	for _, script := range writingScripts {
		require.Error(t, lastError(conn, script, false), script)
		mustExec(t, conn)("rollback")
	}
	require.Equal(t, []string{"0"}, lines(t, conn, "select (select count(*) from t) + (select count(*) from mine)"))

	require.NoError(t, installSchema("bare"))
	mustExec(t, conn)("create temp table kept (a int); insert into kept values (1)")
}
