package engine

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

func TestACommitThatIsPreparedAgainWasUndone(t *testing.T) {
	l := NewLedger(nil, nil, nil)
	committed, rolledBack := mtm.GID{Origin: 1, Gen: 1, Seq: 1}, mtm.GID{Origin: 1, Gen: 1, Seq: 2}
	l.Ordered(committed, true)
	l.Ordered(rolledBack, false)
	require.False(t, l.undone([]mtm.GID{committed}, 0), "its COMMIT PREPARED is still to run")
	l.finished(committed)
	l.finished(rolledBack)
	require.True(t, l.undone([]mtm.GID{committed}, 0))
	require.False(t, l.undone([]mtm.GID{rolledBack}, 0), "it may be applied again")

	l.recovered.Store(5)
	require.False(t, l.undone(nil, 5))
	require.True(t, l.undone(nil, 4))
}
