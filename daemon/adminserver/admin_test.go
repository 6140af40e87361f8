package adminserver

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	ctl "mtm/admin"
	"mtm/coordinator/journal"
	"mtm/daemon/engine"
	"mtm/daemon/members/membership"
	"mtm/daemon/store"
	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
	"mtm/sql/gateway/api"
)

// TestInitThatWasCutOffIsCompleted by another one of the same nodes. Until then the node says what to do; afterwards it cannot be undone.
func TestInitThatWasCutOffIsCompleted(t *testing.T) {
	j, err := journal.Open(t.TempDir(), journal.Options{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, j.Close()) })
	saved := store.New(store.Config{NodeID: 1, Cluster: "c", Journal: j})
	require.NoError(t, saved.SaveCluster(&store.Cluster{Name: "c", NodeID: 1, Nodes: []store.Node{{ID: 1, Peer: "a:1"}, {ID: 2, Peer: "b:1"}}}))
	members := membership.New(membership.Config{NodeID: 1, Cluster: "c", Store: saved, Core: engine.New(engine.Config{NodeID: 1})})
	svc := New(Config{NodeID: 1, Members: members})
	call := func(method, in string) (string, error) {
		ans, err := (&adminServer{svc: svc}).Call(t.Context(), &mtmpb.AdminRequest{Method: method, Json: []byte(in)})
		return string(ans.GetJson()), err
	}
	same := `{"cluster": "c", "node_id": 1, "nodes": [{"id": 1, "peer": "a:1"}, {"id": 2, "peer": "b:1"}]}`
	_, err = call("init", same)
	require.Equal(t, codes.AlreadyExists, status.Code(err), "a member may wait for PostgreSQL: %v", err)

	joined := members.BeginWait()
	_, err = call("init", `{"cluster": "c", "node_id": 1, "nodes": [{"id": 1, "peer": "a:1"}, {"id": 3, "peer": "b:1"}]}`)
	require.Equal(t, codes.AlreadyExists, status.Code(err), err)
	ans, err := call("init", same)
	require.NoError(t, err)
	require.JSONEq(t, `{"kept": true}`, ans)
	_, err = call("start", "")
	require.NoError(t, err)
	require.Len(t, joined, 1)
	_, err = call("rollback_init", same)
	require.Equal(t, codes.AlreadyExists, status.Code(err), err)
}

type excludingCore struct {
	Core
	excluded atomic.Bool
}

func (c *excludingCore) CommitsWith(mtm.NodeID) bool { return !c.excluded.Load() }

func TestNobodyWaitsForAnExcludedNode(t *testing.T) {
	core := &excludingCore{}
	svc := New(Config{NodeID: 1, Core: core, Log: slog.New(slog.DiscardHandler)})
	ctx, stop := ctl.While(t.Context(), func() error { return svc.checkMember(2) })
	defer stop()
	core.excluded.Store(true)
	<-ctx.Done()
	require.ErrorIs(t, context.Cause(ctx), errExcluded)
	require.Equal(t, errExcluded.Error(), svc.reindexOn(t.Context(), 2, api.Reindex{}).Detail)
}
