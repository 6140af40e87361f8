package large

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"mtm/admin/overview"
	"mtm/daemon/events"
	"mtm/dmq"
	"mtm/internal/process/logkey"
	"mtm/internal/text/public"
)

const (
	stayOut  = 5 * time.Second // at least: the other nodes commit the transaction meanwhile
	tryEvery = time.Second
)

// Guard is the spill files as dmq sees them. It is safe for concurrent use.
type Guard struct {
	dmq.Spills
	log    *slog.Logger
	failed chan struct{}         // capacity 1
	cause  atomic.Pointer[error] // nil: the node may take part
}

// NewGuard guards spills. It starts no goroutine.
func NewGuard(spills dmq.Spills, log *slog.Logger) *Guard {
	return &Guard{Spills: spills, log: log, failed: make(chan struct{}, 1)}
}

// Run calls stayAway with the cause when the node must leave, and with nil when it may return, until ctx ends.
func (g *Guard) Run(ctx context.Context, stayAway func(error)) error {
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-g.failed:
		}
		cause := *g.cause.Load()
		g.log.Error("cannot store large transactions: this node leaves the cluster until it has room", events.Key, overview.EventWarning, logkey.Error, cause)
		stayAway(fmt.Errorf("it cannot store large transactions: %w", cause))
		for wait := stayOut; ; wait = tryEvery {
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-time.After(wait):
			}
			if g.hasRoom() {
				break
			}
		}
		g.cause.Store(nil)
		g.log.Info("the journal has room again", events.Key, overview.EventWarning)
		stayAway(nil)
	}
}

func (g *Guard) hasRoom() bool {
	w, err := g.Spills.Create()
	if err != nil {
		return false
	}
	_, err = w.Write(make([]byte, 64<<10))
	return errors.Join(err, w.Abort()) == nil
}

// Problems returns the warning of a node that stays out.
func (g *Guard) Problems() []overview.Warning {
	cause := g.cause.Load()
	if cause == nil {
		return nil
	}
	w := overview.KindNotServing.New("it stays out of the cluster, because it cannot store large transactions: "+public.Text(*cause),
		"Free space on the disk of data_dir, enough for the largest transaction. The node then rejoins by itself.")
	w.Severity = overview.Critical
	return []overview.Warning{w}
}

// note returns err, the result of storing something.
func (g *Guard) note(err error) error {
	if err != nil && g.cause.CompareAndSwap(nil, &err) {
		g.failed <- struct{}{} // Run has taken the previous one before it reset cause
	}
	return err
}

// Create implements dmq.Spills.
func (g *Guard) Create() (dmq.SpillWriter, error) {
	w, err := g.Spills.Create()
	if err != nil {
		return nil, g.note(err)
	}
	return writer{w, g}, nil
}

type writer struct {
	dmq.SpillWriter
	guard *Guard
}

func (w writer) Write(b []byte) (int, error) {
	n, err := w.SpillWriter.Write(b)
	if err != nil {
		return n, w.guard.note(err)
	}
	return n, nil
}

func (w writer) Commit() error { return w.guard.note(w.SpillWriter.Commit()) }
