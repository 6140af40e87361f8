package apply

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/logrep/internal/await"
	"mtm/logrep/internal/executor"
	"mtm/logrep/internal/logkey"
	"mtm/logrep/internal/postgres"
)

const (
	aheadLook   = 25 * time.Millisecond // between two looks at the locks of early starts
	aheadLinger = time.Minute           // for which the watcher keeps its connection after the last

	askAhead = "ahead"
)

// aheadSQL tells of each process of $1 whether somebody waits for it, and whether it has waited for a second. Locks on a page or on the
// extension of a relation are held for an instant, so they do not count. Reading pg_locks holds up the whole lock manager, so it is
// skipped while no process waits for a lock.
const aheadSQL = `
WITH waits AS MATERIALIZED (
  SELECT pid, waitstart, pg_blocking_pids(pid) AS blockers FROM pg_locks WHERE NOT granted AND locktype NOT IN ('extend', 'page')
    AND EXISTS (SELECT FROM pg_stat_get_backend_idset() b WHERE pg_stat_get_backend_wait_event_type(b) = 'Lock')
)
SELECT p, EXISTS (SELECT FROM waits WHERE p = ANY (blockers)),
  EXISTS (SELECT FROM waits WHERE pid = p AND waitstart < clock_timestamp() - interval '1 s')
FROM unnest($1::int4[]) p`

// aheadWatcher ends the early starts that are in somebody's way, or have lost their purpose. PostgreSQL does not tell a session that
// another waits for it, so the watcher polls, and only while there are early starts.
type aheadWatcher struct {
	*Applier
	conn *pgconn.PgConn
}

// watchAhead runs until ctx ends.
func (a *Applier) watchAhead(ctx context.Context) error {
	w := &aheadWatcher{Applier: a}
	defer w.disconnect()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(aheadLinger):
			w.disconnect()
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
	kept := w.conn != nil
	err := w.examine(ctx, running)
	if err == nil {
		return true
	}
	closed := kept && w.conn.IsClosed()
	w.disconnect()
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

// examine gives up those that wait or are waited for, and cancels the statements of all that are given up.
func (w *aheadWatcher) examine(ctx context.Context, running map[uint32]*earlyStart) error {
	ctx, cancel := context.WithTimeout(ctx, executor.WatchTimeout)
	defer cancel()
	if err := w.attach(ctx); err != nil {
		return err
	}
	pids := make([]string, 0, len(running))
	for pid := range running {
		pids = append(pids, strconv.Itoa(int(pid)))
	}
	rows, err := postgres.Ask(ctx, w.conn, askAhead, "{"+strings.Join(pids, ",")+"}")
	if err != nil {
		return err
	}
	for _, row := range rows {
		pid, _ := strconv.ParseUint(string(row[0]), 10, 32)
		switch e := running[uint32(pid)]; {
		case string(row[1]) == "t":
			e.giveUp(AheadBlocking)
		case string(row[2]) == "t":
			e.giveUp(AheadBlocked)
		}
	}
	for pid, e := range running {
		if !e.applying.Load() || !e.early.IsCancelled() { // a signal that comes too late only repeats the worker's next job
			continue
		}
		if _, err := postgres.Query(ctx, w.conn, "SELECT pg_cancel_backend($1::int4)", strconv.Itoa(int(pid))); err != nil {
			return err
		}
	}
	return nil
}

func (w *aheadWatcher) attach(ctx context.Context) (err error) {
	if w.conn != nil {
		return nil
	}
	if w.conn, err = w.cfg.Connect(ctx, postgres.AppMonitor, map[string]string{"jit": "off", "plan_cache_mode": "force_generic_plan"}); err != nil {
		return err
	}
	_, err = w.conn.Prepare(ctx, askAhead, aheadSQL, nil)
	return err
}

func (w *aheadWatcher) disconnect() {
	if w.conn != nil {
		postgres.CloseConn(w.conn)
		w.conn = nil
	}
}
