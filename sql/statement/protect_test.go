package statement

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyWritesOfPlannerStatisticsAreMarked(t *testing.T) {
	for text, marked := range map[string]bool{
		"update pg_class set reltuples=10 where relname = 't'":                                                       true,
		`UPDATE ONLY pg_catalog."pg_class" c SET relpages = f(1, 2), reltuples = 1 FROM a, b RETURNING x, y`:         true,
		"MERGE INTO pg_class c USING n ON true WHEN MATCHED THEN UPDATE SET reltuples = reltuples + 1":               true,
		"UPDATE pg_class SET reltuples = 1, relname = 'x'":                                                           false,
		"UPDATE pg_class SET reltuples = 1, (relname, relkind) = ('x', 'r')":                                         false,
		"UPDATE pg_class SET reltuples = 1, reloptions[1] = 'x'":                                                     false,
		"MERGE INTO pg_class USING n ON a WHEN MATCHED AND b THEN UPDATE SET reltuples = 1 WHEN MATCHED THEN DELETE": false,
		"UPDATE mine SET reltuples = 1":                                                                              false,
		"UPDATE pg_class SET":                                                                                        false,
	} {
		stmts, ok := Split(text)
		require.True(t, ok, text)
		want := text
		if marked {
			want = strings.Replace(text, "=", "= mtm.planner_statistics() + ", 1)
		}
		require.Equal(t, want, Apply(text, stmts[0].Hide))
	}
}

func TestLockOfOwnTablesIsRefused(t *testing.T) {
	for text, refused := range map[string]bool{
		"LOCK mtm.said": true, `lock table t, only "mtm".node in share mode`: true, "LOCK db.MTM.node": true,
		"LOCK mtm.said IN ACCESS SHARE MODE": false, "LOCK mtm": false, "LOCK public.mtm": false, "LOCK mtm.public.t": false,
	} {
		stmts, ok := Split(text)
		require.True(t, ok, text)
		require.Equal(t, refused, stmts[0].Kind == Refused, text)
	}
}
