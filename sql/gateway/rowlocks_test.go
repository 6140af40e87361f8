package gateway

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLockedRowsKeepTheStrongestLock(t *testing.T) {
	var l lockedRows
	l.note("2 7 (0,1);4 7 (0,1);")
	l.note("1 7 (0,1);")
	require.Equal(t, []string{"{7}", `{"(0,1)"}`, "{4}", "{}"}, l.arrays())
}

func TestTooManyLockedRowsStandForTheirTable(t *testing.T) {
	var l lockedRows
	l.note("4 7 (0,1);")
	for page := range maxLockedRows {
		l.note(fmt.Sprintf("4 8 (%d,1);", page))
	}
	require.Len(t, l.rows, maxLockedRows)
	require.Equal(t, []string{"{7}", `{"(0,1)"}`, "{4}", "{8}"}, l.arrays())
}
