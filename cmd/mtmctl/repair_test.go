package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/cluster/verify"
)

// A comparison may find nothing in a table that an incident names.
func TestEqualRowsDoNotEndARepair(t *testing.T) {
	equal := &verify.Result{Equal: true}
	require.True(t, repairResult{Result: equal, Repairs: []tableRepair{{Rebuilt: true}}}.isSound())
	require.False(t, repairResult{Result: equal, Repairs: []tableRepair{{Rebuilt: true}, {busy: true}}}.isSound())
	require.False(t, repairResult{Result: equal, Refused: []refusal{{}}}.isSound())
	require.False(t, repairResult{Result: equal, Reinit: []int{2}}.isSound())
}
