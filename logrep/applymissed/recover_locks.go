package applymissed

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
	"mtm/internal/process/retry"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/executor"
	"mtm/logrep/internal/lockwait"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/payload"
)

// clearFirst and clearMax bound the pause between two looks at who blocks a group.
const (
	clearFirst = 50 * time.Millisecond
	clearMax   = time.Second
)

// Recovery counts as held up when a group of transactions has taken heldUpAfter, and a second more for each MB.
const (
	heldUpAfter   = 3 * time.Second
	heldUpPerByte = time.Microsecond
)

// busyGroup is what recovery's connection is at.
type busyGroup struct {
	pid   uint32    // of its backend; 0: none
	gid   mtm.GID   // the first of the group
	since time.Time // zero: idle
	bytes int64     // of its payloads
	waits bool      // PostgreSQL has said that it waits for a lock

	session *executor.RecoverSession // that applies the group; nil: none yet
}

func (r *Recoverer) setBusy(b busyGroup) {
	r.mu.Lock()
	defer r.mu.Unlock()
	b.pid = r.busy.pid
	r.busy = b
	await.Signal(r.begun)
}

// reportHeldUp names the process that takes long, and the user's code that it may run.
func (r *Recoverer) reportHeldUp(b busyGroup) {
	err := fmt.Errorf("process %d still applies %v", b.pid, b.gid)
	if b.session != nil && !b.waits {
		if named := b.session.InUserCode(err); named != nil {
			taskUserCode.Failed(r.cfg.Log, named)
			return
		}
	}
	taskAdvance.Failed(r.cfg.Log, err)
}

// waits: PostgreSQL says that recovery's connection waits for a lock.
func (r *Recoverer) waits() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.busy.waits = true
}

// late reports whether somebody may stand in the way of what recovery's connection is at. That PostgreSQL waits for a lock is not heard
// while more is sent than it reads.
func (r *Recoverer) late() (busyGroup, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	at := time.Since(r.busy.since)
	return r.busy, r.busy.pid != 0 && !r.busy.since.IsZero() && (r.busy.waits && at > clearFirst || at > clearMax)
}

// clearWay ends local sessions that hold what recovery waits for: what it applies is committed, and they are not.
func (r *Recoverer) clearWay(ctx context.Context) error {
	watcher := lockwait.NewWatcher(r.cfg, lockwait.Conflicts)
	defer watcher.Close()
	var last busyGroup
	looks := 1
	for {
		if err := retry.Pause(ctx, mtm.Backoff(clearFirst, clearMax, looks)); err != nil {
			return err
		}
		b, late := r.late()
		if !late {
			if looks = 1; b.since.IsZero() {
				select {
				case <-r.begun:
				case <-ctx.Done():
				}
			}
			continue
		}
		if looks++; b != last {
			last, looks = b, 1
		}
		if time.Since(b.since) > heldUpAfter+time.Duration(b.bytes)*heldUpPerByte {
			r.reportHeldUp(b)
		}
		opening, cancel := context.WithTimeout(ctx, executor.OpenTimeout)
		err := watcher.Open(opening)
		cancel()
		if err == nil { // a look that fails is repeated
			_ = watcher.Look(ctx, func(ctx context.Context, s lockwait.Session) error { return r.endBlockers(ctx, s, b) })
		}
	}
}

// endBlockers looks who blocks the group, and ends clients. Prepared transactions are not its business: they wait for
// their outcome.
func (r *Recoverer) endBlockers(ctx context.Context, s lockwait.Session, b busyGroup) error {
	waits, err := s.Waits(ctx, b.pid)
	if err != nil {
		return err
	}
	for _, w := range waits {
		cancel := func() error { return s.Cancel(ctx, w.Blocker) }
		switch {
		case w.Blocker == 0:
			r.cfg.Log.Info("recovery waits for a prepared transaction", logkey.GID, b.gid.String(), "holder", w.GID)
			if _, users := mtm.ParseUserName(w.GID); users {
				err = r.endAhead(ctx, s.Conn, w.GID)
			}
		case w.Backend == "autovacuum worker":
			err = s.Cancel(ctx, w.Blocker)
		case w.Backend != "client backend" || w.App == postgres.AppApply || w.App == postgres.AppFinish || r.sink.Conflict(b.gid, 0, w.Blocker, "", cancel):
			continue
		default:
			r.cfg.Log.Info("terminating a session that blocks recovery", logkey.PID, w.Blocker, logkey.GID, b.gid.String())
			err = s.TerminateBlocker(ctx, w)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// endAhead ends what a user prepared and recovery waits for, if the order is on its way: until there everybody else waited
// for its locks, so nothing that comes before the order needs to come before its end. What blocks recovery here are locks
// that do not travel (FOR UPDATE, LOCK TABLE), of a node that was away meanwhile.
func (r *Recoverer) endAhead(ctx context.Context, conn *pgconn.PgConn, name string) error {
	r.mu.Lock()
	queue := append([]executor.RecoverJob(nil), r.queue...)
	r.mu.Unlock()
	for _, job := range queue {
		if m, ok := payload.OrderIn(job.Payload, name); ok {
			end := func(conn *pgconn.PgConn) error { return postgres.EndUser(ctx, conn, name, m.Commits) }
			if id := job.Payload.Database; id != mtm.HomeDatabase {
				return inDatabase(ctx, r.cfg, id, end)
			}
			return end(conn)
		}
	}
	return nil
}
