package apply

import (
	"context"
	"maps"
	"slices"
	"time"

	"mtm/internal/process/logkey"
	"mtm/logrep"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/lockwait"
)

const (
	// aheadPollInterval is how often to check whether remote transactions that are applied before their commit block a session, or are blocked.
	aheadPollInterval = 25 * time.Millisecond
	// aheadIdleTimeout is how long the connection that polls lock waits stays open while no remote transaction is being applied before its commit.
	aheadIdleTimeout = time.Minute
)

// aheadWatcher rolls back remote transactions that are applied before their commit (early starts) if they block another session, wait too long for a
// lock, or are outdated by DDL, by a change of the committing nodes or by the loss of their own node. PostgreSQL does not notify a session that
// another one waits for it, so the watcher polls while such transactions exist.
type aheadWatcher struct {
	*Applier
	watcher *lockwait.Watcher
}

// watchAhead polls the lock waits of remote transactions that are applied before their commit, and rolls back those that block a session or are
// blocked for too long. It runs until ctx ends.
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

// round rolls back the rows applied in advance for still running remote transactions if they block a session, wait too long for a lock or are
// outdated, or if lock waits cannot be read. It reports whether any such transaction exists, so that polling must go on.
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
	w.cfg.Log.Log(ctx, logrep.Severity(err), "could not read the lock waits of running transactions", logkey.Err, err)
	for _, e := range running {
		e.giveUp(AheadFailed)
	}
	return true
}

// unadopted returns, by backend PID, the remote transactions that workers are applying before their commit and are not asked to prepare yet. It
// cancels those that DDL or a change in the cluster has outdated. some is true if any transaction is queued or running in advance at all.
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

// examineEarlyStarts aborts those remote transactions, applied before their commit, that block another session or have waited too long for a lock. It
// then cancels the running statement of each aborted one. running is keyed by backend PID.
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
		// Cancel the running statement of each worker whose rows are to be rolled back. If that statement has ended by then, the signal may hit the
		// next transaction that the worker applies. That is harmless, because the transaction is retried.
		if !e.applying.Load() || !e.early.IsCancelled() {
			continue
		}
		if err := e.interrupt(ctx, s, pid, &e.early); err != nil {
			return err
		}
	}
	return nil
}
