package main

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"

	"mtm/daemon/health/reporting"
	"mtm/internal/process/logkey"
)

// serveHealth answers on health_listen until stop is called. That outlasts each daemon: the process also lives while it reads its journal,
// drains, or is discarded for a fresh copy.
func serveHealth(address string, running *atomic.Pointer[daemon], log *slog.Logger) (stop func(), err error) {
	if address == "" {
		return func() {}, nil
	}
	l, err := new(net.ListenConfig).Listen(context.Background(), "tcp", address)
	if err != nil {
		return nil, fmt.Errorf("setting health_listen: %w", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var serving sync.WaitGroup
	serving.Go(func() {
		err := reporting.RunHealth(ctx, l, func() *reporting.Reporter {
			if d := running.Load(); d != nil {
				return d.reporter
			}
			return nil
		})
		if ctx.Err() == nil {
			log.Error("health_listen is not served any more", logkey.Error, err)
		}
	})
	return func() { cancel(); serving.Wait() }, nil
}
