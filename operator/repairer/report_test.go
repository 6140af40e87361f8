package repairer

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/admin/verify"
)

// A comparison may find nothing in a table that an incident names.
func TestEqualRowsDoNotEndARepair(t *testing.T) {
	equal := &verify.Result{Equal: true}
	require.True(t, Report{Result: equal, Repairs: []TableRepair{{Rebuilt: true}}}.isSound())
	require.False(t, Report{Result: equal, Repairs: []TableRepair{{Rebuilt: true}, {busy: true}}}.isSound())
	require.False(t, Report{Result: equal, Refused: []Refusal{{}}}.isSound())
	require.False(t, Report{Result: equal, Reinit: []int{2}}.isSound())
}
