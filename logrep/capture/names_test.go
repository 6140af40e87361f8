package capture

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestComputedAliasesCountByTheirNames(t *testing.T) {
	var w writtenNames
	w.addComputed([]byte(`{"head": {"columns": [{"type": 25}, {"type": 2205}], "generated": [{"type": 2205}]},
		"rows": [["plain", "public.orders"], ["plain", null]], "generated": [["public.items"], [null]]}`))
	require.True(t, w.words.mayName("orders", true))
	require.True(t, w.words.mayName("items", true))
	require.False(t, w.words.mayName("plain", true), "a text names no object")
	require.NotContains(t, w.types, uint32(2205), "else any DROP would abort the transaction")
}
