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
	aheadPollInterval = 25 * time.Millisecond // aheadPollInterval is the time between two checks of the lock waits of early starts.
	aheadIdleTimeout  = time.Minute           // aheadIdleTimeout is how long the watcher keeps its connection after the last early start.
)

// aheadWatcher rolls back early starts (remote transactions applied before their commit) that block another session, wait too long for a lock, or
// are outdated. PostgreSQL does not notify a session that another one waits for it, so the watcher polls while early starts exist.
type aheadWatcher struct {
	*Applier
	watcher *lockwait.Watcher
}

// watchAhead polls the lock waits of early starts whenever there are any, until ctx ends.
func (a *Applier) watchAhead(ctx context.Context) error {
	w := &aheadWatcher{Applier: a, watcher: lockwait.NewWatcher(a.cfg, lockwait.Standings)}
	defer w.watcher.Close()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(aheadIdleTimeout):
			w.watcher.Close()
		case <-a.ahead.look:
		}
		for w.round(ctx) {
			if err := await.Sleep(ctx, aheadPollInterval); err != nil {
				return err
			}
		}
	}
}

// round checks all early starts once, and reports whether any are open. If their lock waits cannot be read, it gives them up.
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
	if closed || ctx.Err() != nil { // PostgreSQL may have closed the idle connection. The next round opens a new one.
		return true
	}
	w.cfg.Log.Log(ctx, postgres.Severity(err), "could not read the lock waits of running transactions", logkey.Error, err)
	for _, e := range running {
		e.giveUp(AheadFailed)
	}
	return true
}

// unadopted gives up the early starts that are outdated. It returns the running early starts that no Apply has adopted, by backend PID, and whether
// any early start is open at all.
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

// examineEarlyStarts gives up the early starts that block another session or have waited too long for a lock. It then cancels the running statement
// of each early start that has been given up.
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
		// A cancel signal that arrives too late is harmless: the worker's next job is only retried.
		if !e.applying.Load() || !e.early.IsCancelled() {
			continue
		}
		if err := s.Cancel(ctx, pid); err != nil {
			return err
		}
	}
	return nil
}
