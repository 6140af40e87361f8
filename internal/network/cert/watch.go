package cert

import (
	"context"
	"crypto/tls"
	"log/slog"
	"time"
)

const (
	watchEvery = time.Minute
	warnBefore = 30 * 24 * time.Hour
	warnEvery  = 24 * time.Hour
)

// Watch looks after the certificate that this side shows: it warns before that expires, and when a renewed one cannot be used.
type Watch struct {
	store  *store
	log    *slog.Logger
	warned time.Time // of the end
	failed string    // the last change that could not be used
}

// NewWatch reads the files, as ServerConfig does. From then on, the process uses one reading of them for all its connections.
func NewWatch(f Files, log *slog.Logger) (*Watch, error) {
	s, err := sharedStore(f)
	if err != nil {
		return nil, err
	}
	watched.Store(f, s)
	return &Watch{store: s, log: log}, nil
}

// Certificate is the one that is in use.
func (w *Watch) Certificate() *tls.Certificate { return w.store.current().cert }

// Refused says why the files as they are now are not in use. It is nil if they are.
func (w *Watch) Refused() error {
	_, err := w.store.refresh()
	return err
}

// Expiry is when the certificate that is in use ends.
func (w *Watch) Expiry() time.Time { return w.store.current().cert.Leaf.NotAfter }

// Run warns until ctx ends.
func (w *Watch) Run(ctx context.Context) error {
	tick := time.NewTicker(watchEvery)
	defer tick.Stop()
	for {
		w.look(time.Now())
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
	}
}

func (w *Watch) look(now time.Time) {
	used, err := w.store.refresh()
	failed := ""
	if err != nil {
		text, _ := ReadFile(w.store.files.Cert)
		failed = string(text) + err.Error()
	}
	if failed != "" && failed != w.failed {
		w.log.Warn("the changed certificate files cannot be used; the previous certificates remain in use", "error", err)
	}
	w.failed = failed
	if end := used.cert.Leaf.NotAfter; end.Sub(now) < warnBefore && now.Sub(w.warned) >= warnEvery {
		w.warned = now
		w.log.Warn("the certificate of this node expires: renew it with mtmctl cert issue", "file", w.store.files.Cert, "expires", end)
	}
}
