package membership

import (
	"context"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/coordinator"
	"mtm/coordinator/journal"
	"mtm/daemon/localpg"
	"mtm/daemon/store"
	"mtm/internal/mtm"
)

// links are the peers of a test.
type links map[mtm.NodeID]string

func (l links) AddPeer(id mtm.NodeID, addr string) error { l[id] = addr; return nil }
func (l links) RemovePeer(id mtm.NodeID)                 { delete(l, id) }
func (links) Invite(context.Context, mtm.NodeID)         {}

func testRoster(t *testing.T, status *coordinator.Status) (*Roster, links) {
	mgr := testManager(t, Config{NodeID: 1, Cluster: "c"})
	c := &store.Cluster{Name: "c", NodeID: 1, Nodes: []store.Node{{ID: 1, Peer: "a:1"}, {ID: 2, Peer: "b:1"}}}
	require.NoError(t, mgr.cfg.Store.SaveCluster(c))
	l := links{2: "b:1"}
	return newRoster(mgr, c, l, func() *coordinator.Status { return status }), l
}

// TestRosterKeepsTheNewerAddress: a node is known from the moment that one says so, after a restart too; what is older is not believed.
func TestRosterKeepsTheNewerAddress(t *testing.T) {
	s := &coordinator.Status{Generation: mtm.Generation{Num: 7, Members: mtm.Nodes(1, 2), Configured: mtm.Nodes(1, 2)}}
	r, l := testRoster(t, s)
	require.NoError(t, r.introduce(store.Node{ID: 4, Peer: "d:1"}))
	require.Equal(t, links{2: "b:1", 4: "d:1"}, l)
	saved, err := r.mgr.cfg.Store.LoadCluster()
	require.NoError(t, err)
	require.Equal(t, mtm.Nodes(1, 2, 4), saved.Members())
	require.NoError(t, r.introduce(store.Node{ID: 4, Peer: "d:2"}), "it was not added yet, and is elsewhere now")
	require.Equal(t, "d:2", l[4])
	require.NoError(t, r.merge([]store.Node{{ID: 4, Peer: "d:1", Since: 7}, {ID: 2, Peer: "x:1"}}))
	require.Equal(t, links{2: "b:1", 4: "d:2"}, l)
	require.NoError(t, r.forget(4))
	require.Equal(t, links{2: "b:1"}, l)
	require.NoError(t, r.merge([]store.Node{{ID: 4, Peer: "d:2", Since: 8}}), "who was away does not know that it was taken back")
	require.Equal(t, links{2: "b:1"}, l)
	require.Equal(t, mtm.Nodes(1, 2), r.now.Load().Members())

	require.ErrorContains(t, r.introduce(store.Node{ID: 2, Peer: "e:1"}), "there is a node 2 already")
	require.ErrorContains(t, r.introduce(store.Node{ID: 5, Peer: "b:1"}), "b:1 is the address of node 2")
	require.ErrorContains(t, r.introduce(store.Node{ID: 17, Peer: "e:1"}), "1 to 16")
	require.ErrorContains(t, r.introduce(store.Node{ID: 5, Peer: "nowhere"}), "host:port")
	require.ErrorContains(t, r.forget(2), "is part of the cluster")
}

func TestOnlyAnIntroducedNodeIsBeingAdded(t *testing.T) {
	s := &coordinator.Status{Generation: mtm.Generation{Num: 7, Configured: mtm.Nodes(1, 2)}}
	r, l := testRoster(t, s)
	r.mgr.roster.Store(r)
	require.NoError(t, r.merge([]store.Node{{ID: 2, Peer: "moved:1", Moves: 1}, {ID: 2, Peer: "b:1"}}))
	require.Equal(t, links{2: "moved:1"}, l)
	require.Zero(t, r.mgr.Adding())

	for range 2 { // the second time after it was dropped
		require.NoError(t, r.introduce(store.Node{ID: 4, Peer: "d:1"}))
		require.NoError(t, r.forget(4), "an attempt that fails")
		require.NoError(t, r.introduce(store.Node{ID: 4, Peer: "d:1"}))
		require.NoError(t, r.noteJoined(mtm.Generation{Num: s.Generation.Num - 1, Configured: mtm.Nodes(1, 2, 4)}))
		require.Equal(t, mtm.Nodes(4), r.mgr.Adding())
		require.NoError(t, r.noteJoined(mtm.Generation{Num: s.Generation.Num + 1, Configured: mtm.Nodes(1, 2, 4)}))
		require.Zero(t, r.mgr.Adding())
		s.Generation.Num += 2
	}
}

func testManager(t *testing.T, cfg Config) *Manager {
	j, err := journal.Open(t.TempDir(), journal.Options{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, j.Close()) })
	cfg.Journal, cfg.Store = j, store.New(store.Config{NodeID: cfg.NodeID, Cluster: cfg.Cluster, Journal: j})
	cfg.Connect, cfg.Log = localpg.New(cfg.Postgres, func() bool { return false }).Connect, slog.New(slog.DiscardHandler)
	return New(cfg)
}
