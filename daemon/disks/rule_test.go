package disks

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/admin/overview"
)

const mib = 1 << 20

func TestWarningsComeBeforeTheDiskIsFull(t *testing.T) {
	for u, want := range map[usage]overview.Severity{
		{free: 3 << 30, size: 1 << 40}: "", {free: 1 << 30, size: 4 << 30}: "", {free: 1 << 30, size: 1 << 40}: "warning", {free: mib, size: 1 << 30}: "critical",
	} {
		var got overview.Severity
		for _, w := range (&disk{usage: u}).problems() {
			got = w.Severity
		}
		require.Equal(t, want, got, "%+v", u)
	}
}

// settle takes and releases pieces as disk.tend does, and fails if that does not end.
func settle(t *testing.T, u *usage, needed bool) {
	t.Helper()
	for range pieces + 1 {
		if i, due := u.toRelease(needed); due {
			u.free, u.held[i] = u.free+u.held[i], 0
		} else if i, due := u.toTake(); due {
			u.free, u.held[i] = u.free-u.piece(), u.piece()
		} else {
			return
		}
	}
	t.Fatalf("it takes and releases for ever: %+v", u)
}

func TestHalfOfTheReserveOutlastsOtherWriters(t *testing.T) {
	for _, size := range []int64{60 * mib, 200 * mib, 1 << 30, 1 << 40} {
		for r := holdsJournal; r <= holdsJournal|holdsData|holdsWAL; r++ {
			u := usage{role: r, size: size, free: min(size, lowBytes)}
			if settle(t, &u, false); u.free == lowBytes {
				require.Zero(t, u.count(), "a disk with room has no reserve")
				u.free--
				settle(t, &u, false)
			}
			require.Equal(t, pieces, u.count(), "%+v", u)
			require.Zero(t, u.lacks(false), "%+v", u)

			for range pieces {
				u.free = 0
				require.Positive(t, u.lacks(false), "%+v", u)
				settle(t, &u, false)
				require.Positive(t, u.lacks(true), "a released piece is not for new rows: %+v", u)
			}
			require.Equal(t, pieces/2, u.count(), "%+v", u)
			u.free = 0
			settle(t, &u, true)
			require.GreaterOrEqual(t, u.free, min(u.working(), u.reserve()/2), "%+v", u)

			u.free += u.lacks(true)
			settle(t, &u, false)
			require.Zero(t, u.lacks(true), "the warning names enough: %+v", u)
		}
	}
}
