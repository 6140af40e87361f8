package plan

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

func TestMayRead(t *testing.T) {
	for name, c := range map[string]struct {
		rows *mtm.QuotedRows
		asks bool
	}{
		"a row of a table":           {&mtm.QuotedRows{Schema: "s", Table: "t", Text: "Key (id)=(1) already exists."}, true},
		"a row of an unknown table":  {&mtm.QuotedRows{Text: "Failing row contains (1)."}, false},
		"a value that names a table": {&mtm.QuotedRows{Text: `Failing row contains (node 3, table "s"."mine": ).`}, false},
		"no row":                     {nil, false},
	} {
		e := &mtm.Error{Code: "23514", Msg: "failed", Detail: "node 2", Rows: c.rows}
		require.Equal(t, "failed (SQLSTATE 23514): node 2", e.Error(), name)
		require.Equal(t, c.asks, MayRead(e) != nil, name)
	}
}
