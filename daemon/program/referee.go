package program

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os/signal"
	"runtime/debug"
	"syscall"
	"time"

	sd "github.com/coreos/go-systemd/v22/daemon"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"golang.org/x/sync/errgroup"

	"mtm/daemon/config"
	"mtm/daemon/metrics"
	"mtm/internal/network/cert"
	"mtm/referee"
)

// This file is the referee, on a machine without PostgreSQL.

// refereeHeap bounds the heap of a referee, in bytes: it shall fit into the smallest virtual machine.
const refereeHeap = 8 << 20

// runReferee serves until it is told to stop, or its disk fails.
func runReferee(cfg config.Config, version string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	signal.Ignore(syscall.SIGHUP) // certificates are read again by themselves
	debug.SetMemoryLimit(refereeHeap)
	debug.SetGCPercent(30)
	level, err := cfg.Level()
	if err != nil {
		return errUsage{err}
	}
	log := NewLogger(cfg, level)
	watch, err := cert.NewWatch(cfg.CertFiles(), log)
	if err != nil {
		return err
	}
	tls, err := cert.ServerConfig(cfg.CertFiles())
	if err != nil {
		return err
	}
	l, err := net.Listen("tcp", cfg.PeerListen)
	if err != nil {
		return fmt.Errorf("setting peer_listen: %w", err)
	}
	srv, err := referee.NewServer(referee.ServerConfig{
		Cluster: cfg.Cluster, Dir: cfg.DataDir, Listener: l, TLS: tls, Version: version, Logger: log, Refused: watch.Refused,
	})
	if err != nil {
		return errors.Join(err, l.Close())
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return srv.Run(ctx) })
	g.Go(func() error { return watch.Run(ctx) })
	if cfg.HTTPListen != "" {
		g.Go(func() error { return refereeHTTP(ctx, cfg.HTTPListen, srv, watch) })
	}
	_, _ = sd.SdNotify(false, sd.SdNotifyReady)
	debug.FreeOSMemory() // what starting took
	err = g.Wait()
	_, _ = sd.SdNotify(false, sd.SdNotifyStopping)
	if errors.Is(err, context.Canceled) {
		log.Info("stopped")
		return nil
	}
	return err
}

// refereeHTTP answers /metrics, /status and /healthz until ctx ends.
func refereeHTTP(ctx context.Context, addr string, srv *referee.Server, watch *cert.Watch) error {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return fmt.Errorf("setting http_listen: %w", err)
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(metrics.ExpiryGauge(watch))
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{DisableCompression: true})) // which takes memory
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(srv.Status())
	})
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte(srv.Status().Status + "\n"))
	})
	h := &http.Server{Handler: mux, ReadHeaderTimeout: 5 * time.Second, ReadTimeout: 10 * time.Second, MaxHeaderBytes: 1 << 14}
	stopped := context.AfterFunc(ctx, func() { _ = h.Close() })
	defer stopped()
	if err := h.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return ctx.Err()
}
