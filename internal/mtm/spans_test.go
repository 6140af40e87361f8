package mtm

import (
	"math"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSpansAgreeWithASet(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 2))
		var s Spans
		set := map[uint64]bool{}
		for range rng.IntN(40) {
			p := Span{First: uint64(rng.IntN(60))}
			p.Last = p.First + uint64(rng.IntN(8))
			s = s.Add(p)
			for n := p.First; n <= p.Last; n++ {
				set[n] = true
			}
		}
		check := func() {
			for i, p := range s {
				require.LessOrEqual(t, p.First, p.Last)
				require.True(t, i == 0 || s[i-1].Last+1 < p.First, "%v", s)
			}
			for n := range uint64(70) {
				require.Equal(t, set[n], s.Has(n), "%d in %v", n, s)
			}
		}
		check()
		for range 20 {
			p := Span{First: uint64(rng.IntN(60))}
			p.Last = p.First + uint64(rng.IntN(5))
			all := true
			for n := p.First; n <= p.Last; n++ {
				all = all && set[n]
			}
			require.Equal(t, all, s.Covers(p), "%v in %v", p, s)
		}
		limit := 1 + rng.IntN(5)
		before := append(Spans(nil), s...)
		if s = s.Cut(limit); len(before) > limit {
			require.Len(t, s, limit)
			for n := before[0].First; n <= before[len(before)-limit].Last; n++ {
				set[n] = true
			}
		}
		check()
		upto := uint64(rng.IntN(70))
		s = s.Above(upto)
		for n := range upto + 1 {
			delete(set, n)
		}
		check()
	}
	edge := Spans{}.Add(Span{First: 0, Last: math.MaxUint64}).Add(Span{First: math.MaxUint64, Last: math.MaxUint64})
	require.Equal(t, Spans{{First: 0, Last: math.MaxUint64}}, edge)
	require.True(t, edge.Has(0) && edge.Has(math.MaxUint64))
}
