package engine

import (
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/coordinator"
	"mtm/coordinator/journal"
	"mtm/proto"
)

func TestFeaturesOfPeersSurviveARestart(t *testing.T) {
	j, err := journal.Open(t.TempDir(), journal.Options{})
	require.NoError(t, err)
	defer func() { require.NoError(t, j.Close()) }()
	first, err := loadAbilities(j, slog.Default())
	require.NoError(t, err)
	require.Empty(t, first.known())
	first.note(5, proto.FeatureCarry)

	second, err := loadAbilities(j, slog.Default())
	require.NoError(t, err)
	require.Equal(t, []coordinator.PeerUp{{Node: 5, Carry: true}}, second.known())
}
