package reporting

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/admin/overview"
	"mtm/daemon/engine"
	"mtm/internal/mtm"
)

func TestHealthPortHasOnlyChecks(t *testing.T) {
	var rep *Reporter
	mux := http.NewServeMux()
	handleHealth(mux, func() *Reporter { return rep }, false)
	requireCodes := func(body string, want map[string]int) {
		t.Helper()
		for path, code := range want {
			w := httptest.NewRecorder()
			mux.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodOptions, path, nil))
			require.Equal(t, code, w.Code, path)
			require.Equal(t, body+"\n", w.Body.String(), path)
		}
	}
	requireCodes("alive", map[string]int{"/livez": 200})
	requireCodes("starting", map[string]int{"/healthz": 503, "/primary": 503})

	core := &isolated{Engine: engine.New(engine.Config{NodeID: 1})}
	rep = New(Config{NodeID: 1, Core: core, Warnings: func() []overview.Warning { return nil }, ClusterLocks: func() bool { return false },
		Leader: func() mtm.NodeID { return 1 }, Primary: func() bool { return true }})
	requireCodes("alive", map[string]int{"/livez": 200})
	requireCodes("isolated", map[string]int{"/healthz": 503, "/primary": 503, "/replica": 503})
	core.lease.Store(true)
	requireCodes("isolated", map[string]int{"/healthz": 200, "/primary": 200, "/replica": 503})
	requireCodes("404 page not found", map[string]int{"/debug/pprof/": 404, "/status": 404, "/metrics": 404, "/": 404})
}

func TestProfilesAreForThisMachine(t *testing.T) {
	serve := onlyLocal(func(http.ResponseWriter, *http.Request) {})
	ctx := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)})
	for from, code := range map[string]int{"127.0.0.1:1": 200, "[::1]:1": 200, "192.0.2.1:1": 200, "192.0.2.2:1": 403, "[fe80::2%eth0]:1": 403} {
		w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodGet, "/debug/pprof/", nil)
		r.RemoteAddr = from
		serve(w, r)
		require.Equal(t, code, w.Code, from)
	}
}
