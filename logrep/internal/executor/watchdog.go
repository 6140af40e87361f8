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

	"mtm/internal/base/retry"
	"mtm/logrep/internal/lockwait"
	"mtm/logrep/internal/logkey"
	"mtm/logrep/internal/postgres"
)

// Watchdog bounds the waits of sessions for their backends. A statement may take any time, so there is no timeout: it asks PostgreSQL
// about each backend that has been silent for a while. One that is frozen is terminated and its session fails. One that has
// missed the grant of a lock is woken. Any other long wait is named in the log.
//
// A frozen process handles the signal when it runs again, before it reads another statement. Until then it keeps its locks and its
// replication origin.
type Watchdog struct {
	cfg     postgres.Config
	watcher *lockwait.Watcher // open only while there is something to ask

	mu       sync.Mutex
	backends map[*WatchedBackend]bool
}

const (
	watchEvery   = 500 * time.Millisecond
	stoppedLooks = 3                // in a row that find the process stopped by a signal or a debugger
	deafLooks    = 10               // in a row that find it waiting for us while we wait for it
	longWait     = 30 * time.Second // between two log lines about one wait
	OpenTimeout  = 20 * time.Second // to connect and take a replication origin
)

// WatchedBackend is the backend of one session.
type WatchedBackend struct {
	dog    *Watchdog
	conn   *pgconn.PgConn
	wire   *duplex
	app    string
	behind func(*FrozenError) // it waits for a lock of a frozen process; may be nil
	frozen atomic.Pointer[FrozenError]

	wait backendWait // only the watchdog's goroutine looks
}

// backendWait is what is known of one call of a session that has not returned.
type backendWait struct {
	call                   uint64
	since, logged          time.Time
	stopped, deaf, blocked int // consecutive looks
}

// FrozenError says that a PostgreSQL process does not run.
type FrozenError struct {
	PID   uint32
	Wrote bool   // its transaction has an id, so it may hold row locks
	Query string // the last that it began
}

func (e *FrozenError) Error() string {
	return fmt.Sprintf("PostgreSQL process %d is frozen: resume it (SIGCONT) or restart PostgreSQL", e.PID)
}

func NewWatchdog(cfg postgres.Config) *Watchdog {
	return &Watchdog{cfg: cfg, watcher: lockwait.NewWatcher(cfg, nil), backends: map[*WatchedBackend]bool{}}
}

// Watch looks after s until it is closed.
func (d *Watchdog) Watch(s *Session, app string, behind func(*FrozenError)) *WatchedBackend {
	s.Backend = &WatchedBackend{dog: d, conn: s.Conn, wire: s.wire, app: app, behind: behind}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.backends[s.Backend] = true
	return s.Backend
}

// release ends the watch. b may be nil.
func (b *WatchedBackend) release() {
	if b == nil {
		return
	}
	b.dog.mu.Lock()
	defer b.dog.mu.Unlock()
	delete(b.dog.backends, b)
}

// Freeze is why the watchdog gave b up, or nil. b may be nil.
func (b *WatchedBackend) Freeze() *FrozenError {
	if b == nil {
		return nil
	}
	return b.frozen.Load()
}

// Run watches until ctx ends.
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
				d.cfg.Log.Log(ctx, postgres.Severity(err), "could not check an unresponsive PostgreSQL process", logkey.Part, b.app, logkey.PID, b.conn.PID(), logkey.Error, err)
				break
			}
		}
	})
}

// silent lists the backends whose sessions have been in the same call for two ticks or more.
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

// backendSQL tells of process $1 what it waits for, whether it is stopped, and which stopped process has a lock that it needs. Only
// Linux has /proc: elsewhere a backend is found frozen if it stopped while it waited for its client.
const backendSQL = `
WITH stopped AS MATERIALIZED (
  SELECT pid FROM unnest($1::int4 || pg_blocking_pids($1::int4)) pid
  WHERE pg_read_file('/proc/' || pid || '/stat', 0, 64, true) ~ '\) [Tt] '
)
SELECT coalesce(wait_event_type || ' ' || wait_event, 'running'), pid IN (SELECT pid FROM stopped),
  (SELECT min(s.pid) FROM stopped s WHERE s.pid <> a.pid), pg_blocking_pids(pid)
FROM pg_stat_activity a WHERE pid = $1::int4`

// wakeSQL wakes process $1, which sleeps for a lock that nobody keeps from it. PostgreSQL loses the signal of a grant that comes while the
// notice of the wait is blocked in the socket. This function sends another signal, and a session that tells of its waits logs nothing.
const wakeSQL = "SELECT pg_log_backend_memory_contexts($1::int4)"

// examine takes one look at a silent backend.
func (d *Watchdog) examine(ctx context.Context, conn *pgconn.PgConn, b *WatchedBackend) error {
	rows, err := postgres.Query(ctx, conn, backendSQL, strconv.Itoa(int(b.conn.PID())))
	if err != nil || len(rows) == 0 || b.wire.pending() != b.wait.call {
		return err
	}
	w, event := &b.wait, string(rows[0][0])
	blocker, _ := strconv.ParseUint(string(rows[0][2]), 10, 32) // NULL: none
	w.stopped = streak(w.stopped, string(rows[0][1]) == "t")
	w.deaf = streak(w.deaf, event == "Client ClientRead" || event == "Client ClientWrite")
	w.blocked = streak(w.blocked, blocker != 0)
	switch {
	case w.stopped >= stoppedLooks || w.deaf >= deafLooks:
		return d.giveUp(ctx, conn, b)
	case w.blocked >= stoppedLooks && b.behind != nil:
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

// giveUp terminates b's backend and fails its session. The signal comes first: what is read after it is as far as the backend will get.
func (d *Watchdog) giveUp(ctx context.Context, conn *pgconn.PgConn, b *WatchedBackend) error {
	frozen := &FrozenError{PID: b.conn.PID()}
	pid := strconv.Itoa(int(frozen.PID))
	if _, err := postgres.Query(ctx, conn, "SELECT pg_terminate_backend($1::int4)", pid); err != nil {
		return err
	}
	rows, err := postgres.Query(ctx, conn, "SELECT backend_xid IS NOT NULL, query FROM pg_stat_activity WHERE pid = $1::int4", pid)
	if err != nil || len(rows) == 0 { // if it is gone its session sees that
		return err
	}
	frozen.Wrote, frozen.Query = string(rows[0][0]) == "t", string(rows[0][1])
	d.cfg.Log.Error("replacing an unresponsive PostgreSQL process", logkey.Part, b.app, logkey.Error, frozen)
	b.frozen.Store(frozen)
	b.release()
	_ = b.conn.Conn().SetDeadline(time.Unix(1, 0)) // fails only if it is closed
	return nil
}
