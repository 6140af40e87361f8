package devcluster

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Nobody listens on the ports, as when their nodes are down.
func TestAPortIsGivenOnce(t *testing.T) {
	given := map[int]bool{}
	for range 100 {
		ports, err := freePorts(8)
		require.NoError(t, err)
		for _, port := range ports {
			require.False(t, given[port], "port %d", port)
			given[port] = true
		}
	}
}
