package executor

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/process/logkey"
	"mtm/internal/process/retry"
	"mtm/logrep"
	"mtm/logrep/internal/lockwait"
	"mtm/logrep/internal/postgres"
)

// Watchdog keeps sessions from waiting forever for their backends. A statement may legitimately take any time, so there is no timeout. Instead, the
// watchdog asks PostgreSQL about each backend that has been silent for a while. It terminates a frozen backend and fails its session, wakes a
// backend that has missed the grant of a lock, and logs any other long wait.
//
// A frozen process handles the termination signal when it resumes, before it reads another statement. Until then it keeps its locks
// and its replication origin.
type Watchdog struct {
	cfg     logrep.Config
	watcher *lockwait.Watcher // watcher is the connection that inspects unresponsive backends. It is open only while there is one.

	mu       sync.Mutex
	backends map[*WatchedBackend]bool
}

const (
	watchEvery = 500 * time.Millisecond
	// stoppedChecks is how many checks in a row must find a process stopped by a signal or a debugger before it counts as frozen.
	stoppedChecks = 3
	// mutualWaitChecks is how many checks in a row must find a PostgreSQL backend waiting for its client, while mtm, which is that client, waits for
	// the backend, before the backend counts as frozen.
	mutualWaitChecks = 10
	longWait         = 30 * time.Second // longWait is how often a warning is logged while a session keeps waiting for one answer from PostgreSQL.
	OpenTimeout      = 20 * time.Second // OpenTimeout limits the time to connect and take a replication origin.
)

// WatchedBackend is the Watchdog's record of one session's PostgreSQL process.
type WatchedBackend struct {
	dog    *Watchdog
	conn   *pgconn.PgConn
	wire   *duplex
	app    string
	behind func(*FrozenError) // behind, if not nil, is called when this backend waits for a lock of a frozen process.
	frozen atomic.Pointer[FrozenError]

	wait backendWait // wait describes the session's current read or write. Only the watchdog's goroutine uses it.
}

// backendWait is what the watchdog has observed about one read or write of a session that has not returned yet.
type backendWait struct {
	call          uint64
	since, logged time.Time
	// These count the consecutive checks that found the backend suspended (as by SIGSTOP), waiting for mtm while mtm waits for it, or blocked by a
	// suspended process. At a limit, the first two get it terminated, and the third is reported to its session.
	stopped, deaf, blocked int
}

// FrozenError means that a PostgreSQL process has stopped running, for example because of SIGSTOP or a debugger.
type FrozenError struct {
	PID   uint32
	Wrote bool   // Wrote is set if the process's transaction has an ID, and so may hold row locks.
	Query string // Query is the last statement that the process began.
}

func (e *FrozenError) Error() string {
	return fmt.Sprintf("PostgreSQL process %d is frozen: resume it (SIGCONT) or restart PostgreSQL", e.PID)
}

func NewWatchdog(cfg logrep.Config) *Watchdog {
	return &Watchdog{cfg: cfg, watcher: lockwait.NewWatcher(cfg, nil), backends: map[*WatchedBackend]bool{}}
}

// Watch monitors the backend of s until s is closed. behind, if not nil, is called when that backend waits for a lock of a frozen process.
func (d *Watchdog) Watch(s *Session, app string, behind func(*FrozenError)) *WatchedBackend {
	s.Backend = &WatchedBackend{dog: d, conn: s.Conn, wire: s.wire, app: app, behind: behind}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.backends[s.Backend] = true
	return s.Backend
}

// release makes the watchdog stop monitoring b. b may be nil.
func (b *WatchedBackend) release() {
	if b == nil {
		return
	}
	b.dog.mu.Lock()
	defer b.dog.mu.Unlock()
	delete(b.dog.backends, b)
}

// Freeze returns the error that describes the frozen backend if the watchdog has terminated b, and otherwise nil. b may be nil.
func (b *WatchedBackend) Freeze() *FrozenError {
	if b == nil {
		return nil
	}
	return b.frozen.Load()
}

// Run periodically checks the backends that have not answered their sessions for a while, and terminates frozen ones, until ctx ends.
func (d *Watchdog) Run(ctx context.Context) error {
	defer d.watcher.Close()
	return retry.Every(ctx, watchEvery, func() {
		silent := d.silent()
		if len(silent) == 0 {
			d.watcher.Close()
		}
		for _, b := range silent {
			err := d.watcher.Look(ctx, func(ctx context.Context, s lockwait.Session) error { return d.examine(ctx, s.Conn, b) })
			if err != nil && ctx.Err() == nil {
				d.cfg.Log.Log(ctx, logrep.Severity(err), "could not check an unresponsive PostgreSQL process", logkey.Part, b.app, logkey.PID, b.conn.PID(), logkey.Err, err)
				break
			}
		}
	})
}

// silent returns the backends whose sessions have made no progress in a read or write for two ticks or more.
func (d *Watchdog) silent() []*WatchedBackend {
	d.mu.Lock()
	all := slices.Collect(maps.Keys(d.backends))
	d.mu.Unlock()
	now := time.Now()
	return slices.DeleteFunc(all, func(b *WatchedBackend) bool {
		if call := b.wire.pending(); call == 0 || call != b.wait.call {
			b.wait = backendWait{call: call, since: now, logged: now}
		}
		return now.Sub(b.wait.since) < watchEvery*3/2
	})
}

// backendSQL selects the wait event of process $1, whether the process is stopped, a stopped process that blocks it, and all its blockers. It reads
// /proc, which only Linux has. Elsewhere a backend is found frozen only if it stopped while waiting for its client.
const backendSQL = `
WITH stopped AS MATERIALIZED (
  SELECT pid FROM unnest($1::int4 || pg_blocking_pids($1::int4)) pid
  WHERE pg_read_file('/proc/' || pid || '/stat', 0, 64, true) ~ '\) [Tt] '
)
SELECT coalesce(wait_event_type || ' ' || wait_event, 'running'), pid IN (SELECT pid FROM stopped),
  (SELECT min(s.pid) FROM stopped s WHERE s.pid <> a.pid), pg_blocking_pids(pid)
FROM pg_stat_activity a WHERE pid = $1::int4`

// wakeSQL wakes process $1, which still sleeps on a lock although no other process blocks it. PostgreSQL loses the wakeup if the lock is granted
// while the backend is blocked sending its log_lock_waits message to the client. pg_log_backend_memory_contexts is called only for the signal that it
// sends. It logs nothing, because mtm's workers run with log_min_messages = fatal.
const wakeSQL = "SELECT pg_log_backend_memory_contexts($1::int4)"

// examine checks once on a PostgreSQL backend that has not answered mtm for a while. It terminates a backend that has stopped running, as after
// SIGSTOP, and reports a blocking process in that state. It signals a backend that still sleeps on a lock which nobody holds, because PostgreSQL lost
// the wakeup, and logs a long wait.
func (d *Watchdog) examine(ctx context.Context, conn *pgconn.PgConn, b *WatchedBackend) error {
	rows, err := postgres.Query(ctx, conn, backendSQL, strconv.Itoa(int(b.conn.PID())))
	if err != nil || len(rows) == 0 || b.wire.pending() != b.wait.call {
		return err
	}
	w, event := &b.wait, string(rows[0][0])
	// blocker is a process that blocks the backend and is suspended by SIGSTOP or a debugger. NULL parses as 0, which means that there is none.
	blocker, _ := strconv.ParseUint(string(rows[0][2]), 10, 32)
	w.stopped = streak(w.stopped, string(rows[0][1]) == "t")
	w.deaf = streak(w.deaf, event == "Client ClientRead" || event == "Client ClientWrite")
	w.blocked = streak(w.blocked, blocker != 0)
	switch {
	case w.stopped >= stoppedChecks || w.deaf >= mutualWaitChecks:
		return d.giveUp(ctx, conn, b)
	case w.blocked >= stoppedChecks && b.behind != nil:
		b.behind(&FrozenError{PID: uint32(blocker)})
	case strings.HasPrefix(event, "Lock ") && string(rows[0][3]) == "{}":
		if _, err := postgres.Query(ctx, conn, wakeSQL, strconv.Itoa(int(b.conn.PID()))); err != nil {
			return err
		}
	}
	if time.Since(w.logged) >= longWait {
		w.logged = time.Now()
		d.cfg.Log.Warn("still waiting for PostgreSQL", logkey.Part, b.app, logkey.PID, b.conn.PID(), "for", time.Since(w.since).Round(time.Second),
			"wait_event", event, "blocked_by", string(rows[0][3]))
	}
	return nil
}

func streak(n int, holds bool) int {
	if holds {
		return n + 1
	}
	return 0
}

// giveUp terminates b's frozen backend, and makes its session's pending call fail. It signals the backend before reading its state, so that the
// backend cannot get further than that state shows.
func (d *Watchdog) giveUp(ctx context.Context, conn *pgconn.PgConn, b *WatchedBackend) error {
	frozen := &FrozenError{PID: b.conn.PID()}
	pid := strconv.Itoa(int(frozen.PID))
	if _, err := postgres.Query(ctx, conn, "SELECT pg_terminate_backend($1::int4)", pid); err != nil {
		return err
	}
	rows, err := postgres.Query(ctx, conn, "SELECT backend_xid IS NOT NULL, query FROM pg_stat_activity WHERE pid = $1::int4", pid)
	if err != nil || len(rows) == 0 { // If the backend has exited, its session notices that by itself.
		return err
	}
	frozen.Wrote, frozen.Query = string(rows[0][0]) == "t", string(rows[0][1])
	d.cfg.Log.Error("replacing an unresponsive PostgreSQL process", logkey.Part, b.app, logkey.Err, frozen)
	b.frozen.Store(frozen)
	b.release()
	_ = b.conn.Conn().SetDeadline(time.Unix(1, 0)) // SetDeadline fails only if the connection is closed already.
	return nil
}
