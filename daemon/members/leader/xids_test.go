package leader

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/sql/schema"
)

func TestWaitForTransactionIDsIsBounded(t *testing.T) {
	for name, one := range map[string]struct {
		named string
		owner mtm.NodeID
	}{
		"the leader is lost":                {"1", 1},
		"it has handed over to this node":   {"2", 1},
		"it has handed over to another":     {"3", 1},
		"this node has got a server behind": {"2", 2},
	} {
		n, r := newNode(2)
		n.members(2, 3)
		claimed := schema.XIDRange{Leader: one.owner, First: 1 << 32, Limit: 1<<32 + leastRange}
		seen := schema.Settings{schema.SettingLeader: one.named, schema.SettingRoute: "leader", schema.SettingXIDRange: claimed.String()}
		n.values.Settings, n.values.Routed = seen, true
		r.nextXID.Store(1000)
		e, now := election{Router: r}, time.Now()
		e.step(t.Context(), now)
		e.step(t.Context(), now.Add(orderLimit-time.Second))
		require.Error(t, r.behind(seen), name)
		require.Equal(t, one.named, n.values.Settings[schema.SettingLeader], name)
		e.step(t.Context(), now.Add(orderLimit))
		require.NoError(t, r.behind(seen), name)
		require.EqualValues(t, 2, r.Leader(), name)
	}
}
