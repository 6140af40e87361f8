package plan

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm"
)

func TestWithoutRows(t *testing.T) {
	for _, c := range []struct {
		name, code, detail, want string
		asks                     bool
	}{
		{"a row of a table", "23505", `node 2, table "s"."t": Key (id)=(1) already exists.`, `node 2, table "s"."t"`, true},
		{"a row of an unknown table", "23514", `node 2: Failing row contains (1).`, `node 2`, false},
		{"a value that names a table", "23514", `node 2: Failing row contains (node 3, table "s"."mine": ).`, `node 2`, false},
		{"no row", "23514", `node 2, table "s"."t"`, `node 2, table "s"."t"`, false},
		{"no constraint", "P0001", `node 2: what the function says`, `node 2: what the function says`, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			bare, steps := WithoutRows(&mtm.Error{Code: c.code, Msg: "failed", Detail: c.detail})
			require.Equal(t, c.want, bare.Detail)
			require.Equal(t, c.asks, steps != nil)
		})
	}
}
