package capture

import (
	"context"
	"fmt"

	"mtm"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/wal"
)

// Logical decoding leaves out row locks and writes to catalogs. Capture reads those from the write-ahead log itself.

// openLog creates the reader that scans the WAL for what logical decoding leaves out, starting at the slot's restart_lsn. For the main (home)
// database, it also subscribes to the reader's reports of commits in other databases and of changed definitions.
func (s *captureStream) openLog(ctx context.Context) (err error) {
	s.log, err = wal.NewReader(ctx, s.lists, s.slotNow(), s.progress)
	if err != nil {
		return err
	}
	s.others.opened(s.began, s.log.Passed())
	s.log.WatchOrigins(fmt.Sprintf("%s%d-", mtm.GIDPrefix, s.cfg.Node))
	if s.home == nil {
		s.log.Watch(s.others)
		s.log.WatchCatalogs(s.cfg.Catalog.Changes.Begin())
	}
	return nil
}

// progress shows the monitor that the stream is making progress, during work in which no message is read from the walsender.
func (s *captureStream) progress() {
	s.heard.Add(1)
	s.moved.Add(1)
}

// followLog keeps the WAL reader near the stream's position at, between transactions. So no commit waits for much WAL to be read, and the slot
// is never confirmed beyond a segment that the reader needs. If fully is set, somebody is waiting, and the reader catches up however small its
// lag.
func (s *captureStream) followLog(ctx context.Context, at mtm.LSN, fully bool) error {
	s.logMu.Lock()
	defer s.logMu.Unlock()
	if s.current() != nil {
		return nil
	}
	var needed mtm.LSN
	if fully || s.log.Behind(at) {
		needed = at
	}
	if err := s.readWALTo(ctx, needed); err != nil {
		return err
	}
	s.others.passed(s.log.Passed())
	for _, end := range s.log.Unsent(at) {
		// For a database other than the main one, the transactions before the stream's start position were reported by an earlier stream.
		if s.home == nil || end > s.resume.at {
			s.incidentAt(end, "a transaction committed directly in PostgreSQL changed a large object: that change is on this node only")
		}
	}
	return nil
}

// readWALTo reads the WAL up to end, and restarts the stream if it must stop filtering by origin. It must be called before anything up to end is
// delivered, skipped or confirmed. The caller holds logMu.
func (s *captureStream) readWALTo(ctx context.Context, end mtm.LSN) error {
	if err := s.log.CatchUp(ctx, end); err != nil {
		return err
	}
	return s.checkOrigins()
}

// readFlushedWAL makes the stream's WAL reader catch up with all WAL that PostgreSQL has flushed so far. The caller holds logMu.
func (s *captureStream) readFlushedWAL(ctx context.Context) error {
	rows, err := postgres.Query(ctx, s.lists, "SELECT pg_current_wal_flush_lsn()")
	if err != nil {
		return fmt.Errorf("find the end of the write-ahead log: %w", err)
	}
	end, err := postgres.ParseLSN(rows[0][0])
	if err != nil {
		return err
	}
	return s.readWALTo(ctx, end)
}

// mayPass reads the WAL up to end, which must happen before the stream delivers, skips or confirms anything up to there. It returns errRestart if the
// stream must stop filtering by replication origin. It locks logMu itself.
func (s *captureStream) mayPass(ctx context.Context, end mtm.LSN) error {
	s.logMu.Lock()
	defer s.logMu.Unlock()
	return s.readWALTo(ctx, end)
}

// addUndecoded checks t against what only the WAL shows (catalog writes and removed names), and adds its row locks. t is a transaction of this
// node's gateway that has made its last change before end. An *mtm.Error means that the transaction is refused.
func (s *captureStream) addUndecoded(ctx context.Context, t *capturedTxn, gid mtm.GID, xid uint32, end mtm.LSN) error {
	s.logMu.Lock()
	defer s.logMu.Unlock()
	if err := s.readWALTo(ctx, end); err != nil {
		return err
	}
	if t.unreadable {
		return errOtherKey
	}
	if err := t.checkDefinitions(s.log.Transaction(xid)); err != nil {
		return err
	}
	if err := s.checkNames(ctx, t, gid, xid, end); err != nil {
		return err
	}
	if err := s.awaitWriters(ctx, gid, xid); err != nil {
		return err
	}
	if err := s.auditCatalogs(ctx, t, xid, end); err != nil {
		return err
	}
	return s.addRowLocks(ctx, t, xid)
}
