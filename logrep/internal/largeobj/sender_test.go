package largeobj

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/logrep/internal/audit"
	"mtm/logrep/internal/wal"
	"mtm/logrep/payload"
)

func TestPartsHaveEachBlockOnce(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 500 {
		var ranges []wal.Blocks
		want := map[uint32]int{}
		for range r.IntN(8) {
			first := r.Uint32N(60)
			ranges = append(ranges, wal.Blocks{First: first, Last: first + r.Uint32N(12)})
			for b := first; b <= ranges[len(ranges)-1].Last; b++ {
				want[b] = 1
			}
		}
		size, got := 1+r.Uint32N(9), map[uint32]int{}
		for _, list := range cut(wal.Disjoint(ranges), size) {
			var n uint32
			for _, piece := range list {
				for b := piece.First; b <= piece.Last; b++ {
					got[b]++
					n++
				}
			}
			require.LessOrEqual(t, n, size)
		}
		require.Equal(t, want, got)
	}
}

func TestTallyRefusesWhatDiffersFromTheLog(t *testing.T) {
	logged := func(writes, inserted int64) *audit.LargeObjects {
		return &audit.LargeObjects{Writes: writes, Objects: []audit.Version{{New: "(0,1)"}}, Inserted: wal.Rows{Count: inserted}}
	}
	var tally Tally
	require.NoError(t, tally.Check(nil))
	require.ErrorIs(t, tally.Check(logged(2, 1)), ErrUnsent)

	ignore := func(byte, []byte) error { return nil }
	require.NoError(t, tally.Take(payload.PrefixObjects, []byte(`{"writes": 2, "objects": [{}]}`), ignore))
	require.ErrorIs(t, tally.Check(logged(2, 1)), errIncomplete)
	require.NoError(t, tally.Take(payload.PrefixPages, []byte("\x00\x00\x00\x07\x00\x00\x00\x00\x00\x00\x00\x01x"), ignore))
	require.NoError(t, tally.Check(logged(2, 1)))
	require.ErrorIs(t, tally.Check(logged(4, 1)), errIncomplete, "a page was replaced after the listing")
	require.ErrorIs(t, tally.Check(nil), errIncomplete)
}
