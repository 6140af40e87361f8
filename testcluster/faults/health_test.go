package faults

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestWhomHealthProtects(t *testing.T) {
	for name, c := range map[string]struct {
		voters int
		parts  [][]int
		want   []int
	}{
		"no fault":               {3, nil, []int{1, 2, 3}},
		"one node twice":         {3, [][]int{{3}, {3}}, []int{1, 2}},
		"one link twice":         {3, [][]int{{1, 2}, {2, 1}}, []int{3}},
		"a link and its end":     {3, [][]int{{1, 2}, {1}}, []int{}},
		"the referee and a node": {3, [][]int{{}, {1}}, []int{}},
		"two of four":            {4, [][]int{{1}, {2}}, []int{}},
		"two of five":            {5, [][]int{{1}, {2}}, []int{3}},
	} {
		h, before := Health{voters: c.voters}, time.Now().Add(-time.Second)
		for _, part := range c.parts {
			h.strike(part...)
		}
		require.Equal(t, c.want, slices.DeleteFunc([]int{1, 2, 3}, func(id int) bool { return !h.Protects(id, time.Now()) }), name)
		require.True(t, h.Protects(1, before), name)
	}
}
