package apply

import (
	"context"
	"maps"
	"slices"
	"time"

	"mtm/logrep/internal/await"
	"mtm/logrep/internal/lockwait"
	"mtm/logrep/internal/logkey"
	"mtm/logrep/internal/postgres"
)

const (
	aheadLook   = 25 * time.Millisecond // between two looks at the locks of early starts
	aheadLinger = time.Minute           // for which the watcher keeps its connection after the last
)

// aheadWatcher ends the early starts that are in somebody's way, or have lost their purpose. PostgreSQL does not tell a session that
// another waits for it, so the watcher polls, and only while there are early starts.
type aheadWatcher struct {
	*Applier
	watcher *lockwait.Watcher
}

// watchAhead runs until ctx ends.
func (a *Applier) watchAhead(ctx context.Context) error {
	w := &aheadWatcher{Applier: a, watcher: lockwait.NewWatcher(a.cfg, lockwait.Standings)}
	defer w.watcher.Close()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(aheadLinger):
			w.watcher.Close()
		case <-a.ahead.look:
		}
		for w.round(ctx) {
			if err := await.Sleep(ctx, aheadLook); err != nil {
				return err
			}
		}
	}
}

// round looks at all early starts once, and reports whether there are any. One that cannot be watched is given up.
func (w *aheadWatcher) round(ctx context.Context) bool {
	running, some := w.unadopted()
	if len(running) == 0 {
		return some
	}
	kept, closed := w.watcher.IsOpen(), false
	err := w.watcher.Look(ctx, func(ctx context.Context, s lockwait.Session) error {
		err := examineEarlyStarts(ctx, s, running)
		closed = kept && s.Conn.IsClosed()
		return err
	})
	if err == nil {
		return true
	}
	if closed || ctx.Err() != nil { // PostgreSQL may have ended an idle connection: the next round has a new one
		return true
	}
	w.cfg.Log.Log(ctx, postgres.Severity(err), "could not read the lock waits of running transactions", logkey.Error, err)
	for _, e := range running {
		e.giveUp(AheadFailed)
	}
	return true
}

// unadopted gives up the early starts that are outdated. It returns, by process, those that have one and no job, and whether any is open.
func (w *aheadWatcher) unadopted() (running map[uint32]*earlyStart, some bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	running = map[uint32]*earlyStart{}
	for _, e := range w.ahead.open {
		if why := e.outdated(); why != "" {
			e.giveUpLocked(why)
		}
		if e.job == nil && e.worker != nil && e.worker.pid != 0 {
			running[e.worker.pid] = e
		}
	}
	return running, len(w.ahead.open) > 0
}

// examineEarlyStarts gives up those that wait or are waited for, and cancels the statements of all that are given up.
func examineEarlyStarts(ctx context.Context, s lockwait.Session, running map[uint32]*earlyStart) error {
	standings, err := s.Standings(ctx, slices.Collect(maps.Keys(running))...)
	if err != nil {
		return err
	}
	for _, one := range standings {
		switch e := running[one.PID]; {
		case one.Blocks:
			e.giveUp(AheadBlocking)
		case one.Blocked:
			e.giveUp(AheadBlocked)
		}
	}
	for pid, e := range running {
		if !e.applying.Load() || !e.early.IsCancelled() { // a signal that comes too late only repeats the worker's next job
			continue
		}
		if err := s.Cancel(ctx, pid); err != nil {
			return err
		}
	}
	return nil
}
