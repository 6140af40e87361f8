package pgmonitor

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAStandbyIsBlamedOnlyForMostOfTheWait(t *testing.T) {
	samples := map[rune]standbySample{'h': {hangs: true}, 's': {probe: new(true)}, 'd': {probe: new(false)}, '.': {}}
	for _, tc := range []struct {
		name, samples string // h: a statement hangs; the probe waits for the standby (s) or a disk (d), or is idle (.)
		slow, blamed  bool
	}{
		{"it hangs", "hh", false, true},
		{"a long statement commits", "h.h.h", false, false},
		{"it is slow", "s.s.d.s.", true, true},
		{"it is far away, as on all nodes", "ssss", false, false},
		{"the disk is slow", "dsddsdds", true, false},
		{"it is back", "hhhhhh..", false, false},
	} {
		var w standbyWatch
		for _, r := range tc.samples {
			s := samples[r]
			s.names = "s1"
			w.add(s, tc.slow)
		}
		require.Equal(t, tc.blamed, w.score >= standbyScore, tc.name)
	}
}
