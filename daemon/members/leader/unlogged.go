package leader

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"mtm/admin/overview"
	"mtm/daemon/events"
	"mtm/daemon/settings"
	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
	"mtm/internal/process/retry"
	"mtm/internal/text/anybytes"
)

// Rows of unlogged tables stay on the leader that wrote them, and must not return when it leads again. So a node empties those tables
// when its appointment has ended, and before it serves under a new one. It notes on disk for which appointment that is done: a leader that
// only restarts keeps its rows, and one that was away finds out.

var taskUnlogged = retry.Task{
	Failure: "could not empty the unlogged tables after a change of the leader", Level: slog.LevelWarn,
	Hint: "End the transaction that locks them on this node: see pg_prepared_xacts.",
}

const (
	settledKey = "appointment"
	emptyPause = time.Second     // after an attempt that failed
	emptyLimit = 5 * time.Second // for which a new leader repeats it
)

// State is what a node remembers across restarts.
type State interface {
	Get(key string) ([]byte, error)
	Put(key string, value []byte) error
}

// unlogged is this node's part in that. One goroutine runs it.
type unlogged struct {
	*Router
	empty   func(context.Context, settings.Values) error
	noticed settings.Appointment // the one to settle
	since   time.Time
	next    time.Time // no attempt before
}

func (u *unlogged) step(ctx context.Context, now time.Time) {
	if status := u.cfg.Core.Status(); status == nil || status.Status != mtm.StatusOnline {
		u.since = now
		return
	}
	seen := u.cfg.Settings.Current()
	if seen.Appointment != u.noticed {
		u.noticed, u.since, u.next = seen.Appointment, now, now
	}
	if seen.Settings == nil || u.isSettled(seen) || now.Before(u.next) {
		return
	}
	if err := u.settle(ctx, seen, now.Sub(u.since) >= emptyLimit); err != nil && ctx.Err() == nil {
		u.next = now.Add(emptyPause)
		taskUnlogged.Failed(u.cfg.Log, err)
	}
}

// settle empties the tables if seen has begun or ended an appointment of this node. Without a note, as on a server that has just moved in,
// no change of the leader is known.
func (u *unlogged) settle(ctx context.Context, seen settings.Values, lastTry bool) error {
	self, now, before := u.cfg.NodeID, seen.Appointment, seen.Appointment
	note, err := u.cfg.State.Get(settledKey)
	if err == nil && len(note) > 0 {
		err = anybytes.Unmarshal(note, &before)
	}
	if err != nil {
		return fmt.Errorf("read the journal: %w", err)
	}
	if now.Leader != self && slices.ContainsFunc(u.openTerms(), func(t *term) bool { return t.leader == self }) {
		return nil // its sessions end first
	}
	if seen.Routed && before != now && (before.Leader == self || now.Leader == self) {
		if err := u.empty(ctx, seen); err != nil {
			if now.Leader != self || !lastTry || ctx.Err() != nil {
				return err
			}
			u.cfg.Log.Error("this node leads with unlogged rows of an earlier term: truncate their tables", events.Key, overview.EventWarning, logkey.Error, err)
		}
	}
	if note, err = anybytes.Marshal(now); err == nil {
		err = u.cfg.State.Put(settledKey, note)
	}
	if err != nil {
		return fmt.Errorf("write the journal: %w", err)
	}
	u.settled.Store(&now)
	taskUnlogged.Succeeded(u.cfg.Log)
	return nil
}

func (r *Router) isSettled(seen settings.Values) bool { return *r.settled.Load() == seen.Appointment }
