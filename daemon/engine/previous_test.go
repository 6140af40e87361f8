package engine

import (
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/coordinator/journal"
	"mtm/internal/mtm"
	"mtm/proto"
)

func TestFeaturesOfPeersSurviveARestart(t *testing.T) {
	j, err := journal.Open(t.TempDir(), journal.Options{})
	require.NoError(t, err)
	defer func() { require.NoError(t, j.Close()) }()
	first, err := loadPeerFeatures(j, slog.Default())
	require.NoError(t, err)
	require.False(t, first.allHad(proto.FeatureDeals, mtm.Nodes(5)), "it has never been met")
	first.note(4, proto.Required)
	first.note(5, proto.Supported)

	second, err := loadPeerFeatures(j, slog.Default())
	require.NoError(t, err)
	require.True(t, second.allHad(proto.FeatureDeals, mtm.Nodes(5)))
	require.False(t, second.allHad(proto.FeatureDeals, mtm.Nodes(4, 5)))
}
