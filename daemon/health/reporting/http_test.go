package reporting

import (
	"context"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"mtm/admin/overview"
	"mtm/coordinator"
	"mtm/daemon/engine"
	"mtm/internal/mtm"
)

// TestIsolatedNodeWithALeaseServes reads: so it is during mtmctl pause, while a node is restarted.
func TestIsolatedNodeWithALeaseServes(t *testing.T) {
	core := &isolated{Engine: engine.New(engine.Config{NodeID: 1})}
	rep := New(Config{NodeID: 1, Core: core, Registry: prometheus.NewRegistry(), Warnings: func() []overview.Warning { return nil },
		ClusterLocks: func() bool { return false }, Leader: func() mtm.NodeID { return 0 }})
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- rep.RunHTTP(ctx, l) }()
	t.Cleanup(func() { cancel(); <-done })
	get := func(path string) (int, string) {
		r, err := http.Get("http://" + l.Addr().String() + path)
		require.NoError(t, err)
		defer r.Body.Close()
		text, err := io.ReadAll(r.Body)
		require.NoError(t, err)
		return r.StatusCode, string(text)
	}
	for end, want := range map[uint64]struct {
		code   int
		online string
	}{0: {http.StatusServiceUnavailable, "\nmtm_online 0\n"}, 1 << 60: {http.StatusOK, "\nmtm_online 1\n"}} {
		core.lease.Store(end > 0)
		code, text := get("/healthz")
		require.Equal(t, want.code, code)
		require.Equal(t, "isolated\n", text)
		_, text = get("/metrics")
		require.Contains(t, text, want.online)
	}
}

// isolated is the state machine of an isolated node.
type isolated struct {
	*engine.Engine
	lease atomic.Bool
}

func (*isolated) Status() *coordinator.Status {
	return &coordinator.Status{ID: 1, Status: mtm.StatusIsolated}
}
func (i *isolated) LeaseHeld() bool { return i.lease.Load() }
