package wal

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

const someHistory = "1\t0/3000100\tno recovery target specified\n\n# a note\n2\t0/3000200\tagain\n\n11\t1/A000000\tat restore point \"x\"\n"

func TestSegmentsHaveTheirTimeline(t *testing.T) {
	h, err := parseHistory(someHistory)
	require.NoError(t, err)
	for at, want := range map[mtm.LSN]string{0x2ffffff: "00000001", 0x3000000: "0000000B", 0x109ffffff: "0000000B", 0x10a000000: ""} {
		require.Equal(t, want, string(h.prefix(at, 16<<20)), at)
	}
	_, err = parseHistory("1 soon")
	require.ErrorIs(t, err, ErrFormat)
}

func FuzzHistory(f *testing.F) {
	f.Add(someHistory, uint64(1))
	f.Fuzz(func(t *testing.T, file string, at uint64) {
		h, _ := parseHistory(file)
		require.Contains(t, []int{0, 8}, len(h.prefix(mtm.LSN(at), 16<<20)))
	})
}
