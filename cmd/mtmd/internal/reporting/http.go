package reporting

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"net/http/pprof"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"mtm/cmd/mtmd/internal/statuspage"
)

// RunHTTP answers the status page, /cluster, /metrics, /status, /healthz, /primary, /replica and /debug/pprof until ctx ends.
func (rep *Reporter) RunHTTP(ctx context.Context, l net.Listener) error {
	rep.cfg.Registry.MustRegister(rep.gauges()...)
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(rep.cfg.Registry, promhttp.HandlerOpts{}))
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		report := rep.Report()
		report.Shared = nil // anybody could try passwords against its digests
		_ = json.NewEncoder(w).Encode(report)
	})
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) {
		s := rep.Report()
		if !rep.serves(s) {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		_, _ = w.Write([]byte(cmp.Or(s.Drain, s.Status) + "\n"))
	})
	rep.handleRoles(mux)
	statuspage.Register(mux, int(rep.cfg.NodeID), rep.Overview)
	mux.HandleFunc("GET /debug/pprof/", pprof.Index)
	mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	srv := &http.Server{Handler: mux, ReadHeaderTimeout: 5 * time.Second, ReadTimeout: 10 * time.Second, MaxHeaderBytes: 1 << 16}
	stopped := context.AfterFunc(ctx, func() { _ = srv.Close() })
	defer stopped()
	if err := srv.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return ctx.Err()
}
