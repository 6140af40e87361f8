package gateway

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
)

func TestOrdinaryCommitsGoWithoutTheCheck(t *testing.T) {
	h := start(t)
	fresh(t, h)
	h.replaceFunction(t, "check_commit", `() returns void language plpgsql as 'begin raise sqlstate ''MT027''; end'`)
	conn := h.connect(t, pgx.QueryExecModeExec)
	mustExec(t, conn)("insert into t values (1, 'x')")
	mustExec(t, conn)("begin; update t set id = 2; commit")
	for _, sql := range []string{"select pg_current_xact_id()", "update t set id = 3; notify x", "update t set id = 3; do 'begin end'"} {
		require.Equal(t, "MT027", code(execIn(conn)("begin; "+sql+"; commit")), sql)
	}
}
