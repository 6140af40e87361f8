package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestComparisonTakesMedians(t *testing.T) {
	require.Equal(t, []string{stock, mtm3, otherSpread}, withCounterparts([]string{stock, mtm3}))
	table := comparison("main", []cell{
		{system: stock, workload: "N", clients: 4, turns: []float64{900}},
		{system: mtm3, workload: "N", clients: 1},
		{system: otherSpread, workload: "N", clients: 1},
		{system: mtm3, workload: "N", clients: 4, turns: []float64{10, 900, 150}},
		{system: otherSpread, workload: "N", clients: 4, turns: []float64{300, 100}},
	})
	require.True(t, strings.HasSuffix(table, "---:|\n| N | 4 | mtm-spread | 150 | 200 | 0.75 |\n"), table)
}
