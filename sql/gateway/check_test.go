package gateway

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
)

// The schema here is one that writes no marks, so nothing else refuses a catalog write.
func TestEveryCommitWithAnIDIsCheckedBeforeTheUpgrade(t *testing.T) {
	h := start(t)
	fresh(t, h)
	h.run(t, `create unlogged table mine (a int); alter function mtm.check_commit rename to check_commit_aside`,
		"drop table mine; drop function if exists mtm.check_commit; alter function mtm.check_commit_aside rename to check_commit")
	conn := h.connect(t, pgx.QueryExecModeExec)
	mustExec(t, conn)("delete from t; insert into mine values (0); delete from mine") // the schema is not upgraded yet
	_, err := h.fake.pool.Exec(bg, `create function mtm.check_commit() returns void language plpgsql as 'begin raise sqlstate ''MT027''; end'`)
	require.NoError(t, err)
	for _, script := range []string{
		"insert into t values (1, 'x')", "insert into t values (1, 'x')", // the second with PREPARE in one write
		"insert into mine values (1)",
		"create table never (a int)",
		"begin|insert into t values (1, 'x')|commit",
		"begin|insert into mine values (1)|commit",
		"begin|insert into mine values (1)|commit and chain",
		"begin|insert into mine values (1)|declare c cursor with hold for select 1|commit",
		"begin|insert into t values (1, 'x')|notify x|commit",
		"begin|insert into t values (1, 'x')|prepare transaction 'x'",
	} {
		for _, extended := range []bool{false, true} {
			for sql := range strings.SplitSeq(script, "|") {
				require.NoError(t, err, script)
				if extended {
					err = conn.PgConn().ExecParams(bg, sql, nil, nil, nil, nil).Read().Err
				} else {
					err = execIn(conn)(sql)
				}
			}
			require.Equal(t, "MT027", code(err), script)
			require.Equal(t, byte('I'), conn.PgConn().TxStatus(), script)
			err = nil
		}
	}
	require.Zero(t, h.direct(t, "select (select count(*) from t) + (select count(*) from mine)"))
	mustExec(t, conn)("begin; select 1; commit")
}

func TestOrdinaryCommitsGoWithoutTheCheck(t *testing.T) {
	h := start(t)
	fresh(t, h)
	h.run(t, `create function mtm.drawn(text, boolean) returns text language sql as 'select null::text';
		create function mtm.drawn_among(oid[], oid[], name[], name[], boolean, text) returns text[] language sql as 'select null::text[]';
		create function mtm.session_schemas() returns name[] language sql as 'select null::name[]';
		create or replace function mtm.check_commit() returns void language plpgsql as 'begin raise sqlstate ''MT027''; end'`,
		`drop function mtm.drawn, mtm.drawn_among, mtm.session_schemas; create or replace function mtm.check_commit() returns void language plpgsql as 'begin end'`)
	conn := h.connect(t, pgx.QueryExecModeExec)
	mustExec(t, conn)("insert into t values (1, 'x')")
	mustExec(t, conn)("begin; update t set id = 2; commit")
	for _, sql := range []string{"select pg_current_xact_id()", "update t set id = 3; notify x", "update t set id = 3; do 'begin end'"} {
		require.Equal(t, "MT027", code(execIn(conn)("begin; "+sql+"; commit")), sql)
	}
}
