package testcluster_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

func TestMissingReleaseIsExplained(t *testing.T) {
	t.Parallel()
	_, err := testcluster.BuildRelease(t.Context(), "0000001")
	require.ErrorContains(t, err, "commit 0000001 is not in this clone")
}
