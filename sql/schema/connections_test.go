package schema

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMaxConnectionsCountsThoseOfMtmd(t *testing.T) {
	const taken, workers = 5 + 3, 100
	for limit, want := range map[int][2]bool{
		taken + OwnConnections + 1:           {false, true},
		taken + OwnConnections + 2:           {true, false},
		taken + OwnConnections + workers - 1: {true, false},
		taken + OwnConnections + workers:     {true, true},
	} {
		settings := map[string]string{"max_connections": strconv.Itoa(limit), "superuser_reserved_connections": "3"}
		results := CheckFacts(Facts{Version: 150000, Connections: 5, Settings: settings}, CheckParams{Nodes: 3, Workers: workers})
		least, all := result(t, results, "max_connections"), result(t, results, "max_connections_of_workers")
		require.Equal(t, want, [2]bool{least.OK, all.OK}, "max_connections = %d", limit)
		if !least.OK || !all.OK {
			require.Contains(t, least.Fix+all.Fix, "max_connections = "+strconv.Itoa(taken+OwnConnections+workers))
		}
	}
}
