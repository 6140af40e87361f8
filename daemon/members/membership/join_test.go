package membership

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/sql/schema"
)

// TestPrecheckForgivesWhoIsAway for who asks, too: a node can be added while a member is down. Who is out of reach for this node alone is not.
func TestPrecheckForgivesWhoIsAway(t *testing.T) {
	mgr := testManager(t, Config{NodeID: 4, Postgres: "host=127.0.0.1 port=1"})
	var req JoinRequest
	require.NoError(t, json.Unmarshal([]byte(`{"nodes": [{"id": 1, "peer": "127.0.0.1:1", "away": true}, {"id": 2, "peer": "127.0.0.1:1"}, {"id": 4}]}`), &req))
	ans, err := mgr.Precheck(t.Context(), req)
	require.NoError(t, err)
	found := map[string]schema.Severity{}
	for _, c := range ans.Checks {
		if !c.OK {
			found[c.Name] = c.Severity
		}
	}
	require.Equal(t, map[string]schema.Severity{"peer_1": schema.Warning, "peer_2": schema.Fatal, "connection": schema.Fatal}, found)
}
