package leader

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/daemon/settings"
	"mtm/internal/mtm"
)

type notes map[string][]byte

func (n notes) Get(key string) ([]byte, error)     { return n[key], nil }
func (n notes) Put(key string, value []byte) error { n[key] = value; return nil }

func TestUnloggedTablesAreEmptiedOnlyWhenTheLeaderChanges(t *testing.T) {
	disk := notes{}
	for _, start := range []struct { // of node 1
		why    string
		leader mtm.NodeID
		xid    uint32
		want   int
	}{
		{"it has moved in", 1, 10, 0},
		{"it stays the leader", 1, 10, 0},
		{"another has led meanwhile", 1, 12, 1},
		{"it leads no more", 2, 13, 1},
		{"others take turns", 3, 14, 0},
		{"it leads again", 1, 15, 1},
	} {
		n, r := newNode(1)
		r.cfg.State, n.values.Routed, n.values.Appointment = disk, true, settings.Appointment{Leader: start.leader, XID: start.xid}
		emptied := 0
		u := unlogged{Router: r, empty: func(context.Context, settings.Values) error {
			emptied++
			require.Error(t, r.unready(), start.why)
			return nil
		}}
		u.step(t.Context(), time.Now())
		u.step(t.Context(), time.Now())
		require.Equal(t, start.want, emptied, start.why)
		require.NoError(t, r.unready(), start.why)
	}
}

func TestLockedUnloggedTableDelaysALeaderForABoundedTime(t *testing.T) {
	n, r := newNode(1)
	r.cfg.State, n.values.Routed, n.values.Appointment = notes{}, true, settings.Appointment{Leader: 2, XID: 10}
	u, now := unlogged{Router: r, empty: func(context.Context, settings.Values) error { return errors.New("locked") }}, time.Now()
	u.step(t.Context(), now)
	n.values.Appointment = settings.Appointment{Leader: 1, XID: 11}
	u.step(t.Context(), now)
	u.step(t.Context(), now.Add(emptyLimit-emptyPause))
	require.ErrorContains(t, r.unready(), "unlogged")
	u.step(t.Context(), now.Add(emptyLimit))
	require.NoError(t, r.unready())
}
