package engine

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAgesFollowTheForemostClock(t *testing.T) {
	const wall, hour = uint64(1_800_000_000_000_000), uint64(3_600_000_000)
	now := time.UnixMicro(int64(wall))
	var a ages
	for _, age := range []uint64{0, wall - hour, wall, maxAge + 1, math.MaxUint64} {
		a.witness(age, now)
		require.Equal(t, wall, a.of(wall), "after %d", age)
	}
	for _, age := range []uint64{wall + hour, wall + hour, wall} {
		a.witness(age, now)
		require.Equal(t, wall+hour+1, a.of(wall+1), "after %d", age)
	}
	require.Equal(t, wall-5, a.wall(wall+hour-5), "mtm.in_doubt goes by this node's clock")
	require.Zero(t, a.wall(0))
}
