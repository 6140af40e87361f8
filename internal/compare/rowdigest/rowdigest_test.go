package rowdigest

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDifferingListsEachBucketOnce(t *testing.T) {
	a := map[int32]string{1: "same", 2: "x", 7: "only here", 8: "not on the third"}
	b := map[int32]string{1: "same", 2: "y", 8: "not on the third"}
	c := map[int32]string{1: "same", 2: "x", 0: "only here"}
	require.Equal(t, []int32{0, 2, 7, 8}, Differing(a, b, c))
	require.Equal(t, []int32{1, 2, 8}, Differing(nil, b))
	require.Empty(t, Differing(a, a))
}

func TestFirstDifference(t *testing.T) {
	same := map[int32]string{1: "2 5"}
	require.Empty(t, Differing(same, same, same))
	require.Equal(t, []int32{255}, Differing(same, same, map[int32]string{1: "2 5", 255: "1 1"}))
}
