package cert

import (
	"context"
	"fmt"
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

// NewWatch reads the files, as ServerConfig does.
func NewWatch(f Files, log *slog.Logger) (*Watch, error) {
	s, err := newStore(f)
	return &Watch{store: s, log: log}, err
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
		stamps, _ := w.store.stamps()
		failed = fmt.Sprint(stamps, err)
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
