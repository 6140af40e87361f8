package pgconf

import (
	"encoding/binary"
	"testing"

	"github.com/stretchr/testify/require"
)

// zoneFile is a file of version 2 that has no transitions, but a rule for all years.
func zoneFile(rule string) []byte {
	part := append([]byte("TZif2"), make([]byte, 15+16)...)
	part = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(part, 1), 4)
	part = append(part, "\x00\x00\x00\x00\x00\x00UTC\x00"...)
	return []byte(string(part) + string(part) + "\n" + rule + "\n")
}

func TestZonesAreComparedByTheirOffsets(t *testing.T) {
	digest := func(rules ...string) string {
		files := [][]byte{[]byte("no zone")}
		for _, rule := range rules {
			files = append(files, zoneFile(rule))
		}
		return digestOfZones(files)
	}
	const europe, japan = "CET-1CEST,M3.5.0,M10.5.0/3", "JST-9"
	require.Empty(t, digest())
	require.Equal(t, digest(europe, japan), digest(japan, europe, europe, "KST-9"), "order, aliases and abbreviations do not count")
	require.NotEqual(t, digest(europe, japan), digest("CET-1CEST,M3.4.0,M10.5.0/3", japan))
	require.NotEqual(t, digest(europe, japan), digest(europe))
}

func TestOnlyWhatBothHaveIsCompared(t *testing.T) {
	require.Equal(t, []Difference{{Name: "a", On: []string{"1", "", "2"}}},
		CompareSurroundings([]Surroundings{{"a": "1", "b": "1"}, nil, {"a": "2", "b": "1", "c": "3"}}))
}
