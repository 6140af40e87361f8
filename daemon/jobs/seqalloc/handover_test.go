package seqalloc

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAHeadEndsSoonerAmongWaitingWriters(t *testing.T) {
	for queued, want := range map[bool]int{false: maxMoves, true: 2} {
		hs, owned, handovers := &Heads{Queued: func() bool { return queued }}, []role{{Sequence: 7, File: 1, Owned: true}}, 0
		for {
			_, heirs, moves, done := hs.beginMoves(owned, 2)
			if done(); heirs[0] == 0 {
				break
			}
			handovers++
			*hs.of(7) = head{gained: 1, moves: moves} // as on the heir
		}
		require.Equal(t, want, handovers, "queued: %v", queued)
	}
}
