package journal

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/testutil/testsize"
)

// freeIs makes every disk have so many bytes free, until the test ends.
func freeIs(t *testing.T, bytes int64) {
	was := freeOn
	freeOn = func(string) (int64, error) { return bytes, nil }
	t.Cleanup(func() { freeOn = was })
}

func (j *Journal) checkpoint(t *testing.T) {
	t.Helper()
	at, err := j.Append([]mtm.Record{mtm.RecCheckpoint{}, mtm.RecCheckpointEnd{}}, true)
	require.NoError(t, err)
	require.NoError(t, j.Checkpoint(at))
}

func large(seq uint64, size int64) mtm.RecPrepare {
	return mtm.RecPrepare{GID: gidOf(1, seq), Payload: mtm.Payload{Spill: randomName(), Size: size}}
}

func TestAFewRecordsThatNameMuchAreGivenUp(t *testing.T) {
	dir := t.TempDir()
	j := small(t, dir, Retention{Size: 500 << 10})
	for seq := uint64(1); seq <= 40; seq++ { // 2 MB, in a log of 4 KiB
		p := large(seq, 50<<10)
		j.fill(t, true, p, commit(p.GID))
	}
	require.Greater(t, j.Grown(), int64(40*50<<10))
	require.NoError(t, j.Close())
	j = small(t, dir, Retention{Size: 500 << 10})
	require.Greater(t, j.Grown(), int64(40*50<<10), "after a restart")
	j.checkpoint(t)
	require.Zero(t, j.Grown())
	total, _, err := j.space()
	require.NoError(t, err)
	require.LessOrEqual(t, total, int64(500<<10))
	require.Greater(t, total, int64(200<<10))
}

func TestANearlyFullDiskKeepsHalfOfTheJournal(t *testing.T) {
	testsize.Long(t)
	freeIs(t, 0)
	j := small(t, t.TempDir(), Retention{})
	for seq := uint64(1); seq <= 1000; seq++ {
		j.fill(t, true, prepare(gidOf(1, seq)), commit(gidOf(1, seq)))
	}
	before := len(j.segments)
	require.Greater(t, before, 8)
	j.checkpoint(t)
	require.InDelta(t, before/2, len(j.segments), 1)
	j.checkpoint(t)
	freeIs(t, 1<<30)
	kept := len(j.segments)
	j.checkpoint(t)
	require.Len(t, j.segments, kept, "the rest is less than what is free")
}

func TestAStartMakesRoomOnAFullDisk(t *testing.T) {
	dir := t.TempDir()
	j := small(t, dir, Retention{})
	for seq := uint64(1); seq <= 300; seq++ {
		j.fill(t, true, prepare(gidOf(1, seq)), commit(gidOf(1, seq)))
	}
	j.checkpoint(t)
	require.NoError(t, j.Close())
	j = small(t, dir, Retention{})
	require.EqualValues(t, 1, j.First())
	require.NoError(t, j.Close())
	freeIs(t, 0)
	j = small(t, dir, Retention{})
	require.Greater(t, j.First(), uint64(1))
}
