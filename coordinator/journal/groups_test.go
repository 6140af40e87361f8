package journal

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

// The journal knows the outcome of each part of a group, also after a restart.
func TestFateOfParts(t *testing.T) {
	dir := t.TempDir()
	j := open(t, dir)
	group := func(seq uint64, parts mtm.Parts) mtm.RecPrepare {
		rec := prepare(gidOf(1, seq))
		rec.Payload.Parts = parts
		return rec
	}
	first, second, third := mtm.Parts{First: 1, Mask: 0b101}, mtm.Parts{First: 5, Mask: 0b11}, mtm.Parts{First: 8, Mask: 0b11}
	j.fill(t, true,
		group(4, first), mtm.RecDecide{GID: gidOf(1, 4), Commit: true, Parts: first},
		group(7, second), mtm.RecDecide{GID: gidOf(1, 7), Parts: second},
		prepare(gidOf(1, 6)), commit(gidOf(1, 6)), // sent again, alone
		mtm.RecRecover{GID: gidOf(1, 10), Payload: group(10, third).Payload, At: 1})
	for range 2 {
		for seq, want := range map[uint64]Outcome{1: Committed, 2: Unknown, 3: Committed, 5: NoCommit, 6: Committed, 8: Committed, 9: Committed} {
			got, err := j.Fate(gidOf(1, seq))
			require.NoError(t, err)
			require.Equal(t, want, got, "number %d", seq)
		}
		require.NoError(t, j.Close())
		j = open(t, dir)
	}
}
