package apply

import (
	"context"
	"time"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/executor"
	"mtm/logrep/internal/lockwait"
	"mtm/logrep/internal/postgres"
)

// landing reports whether a ROLLBACK PREPARED that did not find its transaction should be retried. PREPARE TRANSACTION flushes its WAL just before
// the GID becomes visible, so mtm may decode and abort a local transaction before PostgreSQL can find it.
func (w *finishWorker) landing(job finishJob) bool {
	return !job.commit && job.gid.Origin == w.cfg.Node && job.tries < 4
}

// afterEnd does the follow-up work after job's COMMIT PREPARED or ROLLBACK PREPARED. It reports a transaction that was
// to be committed but was missing.
//
// job may have written to mtm.prepared, the table of clients' own two-phase transactions. If job was to list a client's transaction there but rolled
// back, the client's is rolled back too. If job stored a client's COMMIT PREPARED or ROLLBACK PREPARED, that command is run now.
func (w *finishWorker) afterEnd(ctx context.Context, job finishJob) error {
	conn := w.s.Conn
	if job.missing {
		// The transaction ID makes this query leave the stamp that the COMMIT PREPARED would have left.
		rows, err := postgres.Query(ctx, conn, "SELECT pg_catalog.pg_current_wal_flush_lsn(), pg_catalog.pg_current_xact_id()")
		if err != nil {
			return err
		}
		lsn, err := postgres.ParseLSN(rows[0][0])
		if err != nil {
			return err
		}
		w.cfg.Missing(job.gid, lsn)
	}
	if !w.cfg.Catalog.IsAnnouncing(job.gid) {
		return nil
	}
	if !job.commit {
		name := job.gid.UserName()
		rows, err := postgres.Query(ctx, conn, "SELECT 1 FROM mtm.prepared WHERE gid = $1", name)
		if err != nil {
			return err
		}
		if len(rows) == 0 {
			err := postgres.Run(ctx, conn, "ROLLBACK PREPARED "+mtm.QuoteLiteral(name))
			if err != nil && (pgpool.SQLState(err) != "42704" || w.landing(job)) {
				return err
			}
		}
	}
	if err := postgres.CarryOut(ctx, conn, w.cfg.Catalog); err != nil {
		return err
	}
	w.cfg.Catalog.AnnouncesNot(job.gid)
	return nil
}

// undoUser rolls back the user's own prepared transaction (from a client's PREPARE TRANSACTION) that a failed job may have left. It retries until it
// succeeds, in a new session if s is lost.
func (a *Applier) undoUser(ctx context.Context, w *applyWorker, s *executor.Session, job *applyJob) (*executor.Session, error) {
	for n := 1; ; n++ {
		var err error
		if s == nil {
			s, err = a.connect(ctx, w, connectPatience)
		}
		if err == nil {
			if err = postgres.EndUser(ctx, s.Conn, job.GID.UserName(), false); err == nil {
				job.User = false
				return s, nil
			}
			if s.Conn.IsClosed() {
				s.Close()
				s = nil
			}
		}
		a.cfg.Retrying(taskUndoUser, err, logkey.GID, job.GID.String())
		if err := a.cfg.Backoff(ctx, n); err != nil {
			return s, err
		}
	}
}

// behindUser handles a remote transaction (job) that waits for a lock of a transaction left by a client's own PREPARE TRANSACTION. That lock may be
// held forever, so job is aborted after Config.DeadlockTimeout. If the client's transaction is just being prepared or ended, the wait is only
// reported to the commit protocol (ApplySink.Blocked), like any wait between two committing transactions.
func (m *lockMonitor) behindUser(ctx context.Context, s lockwait.Session, job *applyJob, gid mtm.GID) error {
	rows, err := postgres.Query(ctx, s.Conn, "SELECT name FROM mtm.prepared WHERE gid = $1", gid.UserName())
	if err != nil {
		return err
	}
	if len(rows) == 0 {
		m.sink.Blocked(job.GID, gid, m.tableOf(job))
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if time.Since(job.started) < m.cfg.DeadlockTimeout || job.IsCancelled() {
		return nil
	}
	name := string(rows[0][0])
	job.behind.Store(&name)
	job.Cancelled.Store(true)
	job.probe = time.Time{}
	await.Signal(m.look)
	return nil
}
