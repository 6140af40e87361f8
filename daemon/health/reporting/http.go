package reporting

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/pprof"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// RunHTTP answers the status page, /cluster, /metrics, /status, the routes of RunHealth and /debug/pprof until ctx ends.
func (rep *Reporter) RunHTTP(ctx context.Context, l net.Listener) error {
	rep.cfg.Registry.MustRegister(rep.gauges()...)
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(rep.cfg.Registry, promhttp.HandlerOpts{}))
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, _ *http.Request) { writeReport(w, http.StatusOK, rep.publicReport()) })
	handleHealth(mux, func() *Reporter { return rep }, true)
	handlePage(mux, int(rep.cfg.NodeID), rep.Overview)
	mux.HandleFunc("GET /debug/pprof/", onlyLocal(pprof.Index))
	mux.HandleFunc("GET /debug/pprof/profile", onlyLocal(pprof.Profile))
	mux.HandleFunc("GET /debug/pprof/trace", onlyLocal(pprof.Trace))
	return serveHTTP(ctx, l, mux)
}

// onlyLocal refuses other machines. A profile slows the node down, and its stack traces show pieces of arguments.
func onlyLocal(serve http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		host, _, _ := net.SplitHostPort(r.RemoteAddr)
		own, _ := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
		if from := net.ParseIP(host); !from.IsLoopback() && (own == nil || !from.Equal(own.IP)) {
			http.Error(w, "profiles are served only to this machine: ask there, or through ssh -L or kubectl port-forward", http.StatusForbidden)
			return
		}
		serve(w, r)
	}
}

func serveHTTP(ctx context.Context, l net.Listener, mux *http.ServeMux) error {
	srv := &http.Server{Handler: mux, ReadHeaderTimeout: 5 * time.Second, ReadTimeout: 10 * time.Second, MaxHeaderBytes: 1 << 16}
	stopped := context.AfterFunc(ctx, func() { _ = srv.Close() })
	defer stopped()
	if err := srv.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return ctx.Err()
}
