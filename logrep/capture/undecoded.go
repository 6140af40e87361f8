package capture

import (
	"context"
	"fmt"

	"mtm/internal/mtm"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/rowkeys"
	"mtm/logrep/internal/wal"
)

// Logical decoding leaves out row locks and writes to catalogs. Capture reads those from the write-ahead log itself.

// openLog creates the reader that scans the raw WAL, from the slot's restart_lsn, for row locks and catalog writes, which logical decoding omits. In
// the main (home) database, the reader also reports which other databases need decoding, and which definitions have changed.
func (s *captureStream) openLog(ctx context.Context) (err error) {
	s.log, err = wal.NewReader(ctx, s.lists, s.slotNow(), s.progress)
	if err != nil {
		return err
	}
	if err := s.watchPublication(ctx); err != nil {
		return err
	}
	s.others.opened(s.began, s.log.Passed())
	s.log.WatchOrigins(fmt.Sprintf("%s%d-", mtm.GIDPrefix, s.cfg.Node))
	s.definitions = rowkeys.NewDefinitions()
	s.log.WatchCatalogs(s.definitions.Forget)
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

// followLog advances the reader of raw WAL, which finds what logical decoding omits, to about the replication stream's position at, between
// transactions. So no commit waits for much WAL to be read, and the slot is never confirmed beyond a segment that the reader needs. fully makes the
// reader catch up however small its lag, because a commit is overdue or the walsender wants a reply.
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
		// Report the unreplicated change only once. A database other than the main one rereads WAL from a fresh copy of the main database's slot, so
		// an earlier stream has already reported the transactions that ended before this stream's start.
		if s.home == nil || end > s.resume.at {
			s.incidentAt(end, "a transaction committed directly in PostgreSQL changed a large object: that change is on this node only")
		}
	}
	return nil
}

// readWALTo reads the raw WAL up to end. It returns errRestart if that shows a client's use of a replication origin while the walsender omits all
// changes with an origin, and errPublication if it shows a change of the publication. Call it before anything up to end is delivered, skipped or
// confirmed, or a client's changes could be lost. The caller holds logMu.
func (s *captureStream) readWALTo(ctx context.Context, end mtm.LSN) error {
	if err := s.log.CatchUp(ctx, end); err != nil {
		return err
	}
	if s.log.PublicationChanged() {
		return errPublication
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

// mayPass checks that the replication stream has missed no client's transaction up to end. The stream omits changes with a replication origin, as
// being other nodes', but a client may set an origin too. mayPass then returns errRestart, to get a stream with all changes. Call it before anything
// up to end is delivered, skipped or confirmed. It locks logMu itself.
func (s *captureStream) mayPass(ctx context.Context, end mtm.LSN) error {
	s.logMu.Lock()
	defer s.logMu.Unlock()
	return s.readWALTo(ctx, end)
}

// addUndecoded completes t, a local client's transaction, from the raw WAL up to end, which has all of t's changes. It checks that t's catalog writes
// can be replicated, and that t names no object that was concurrently renamed or dropped. It then adds t's row locks (see addRowLocks). An
// *mtm.Error means that t must be aborted.
func (s *captureStream) addUndecoded(ctx context.Context, t *capturedTxn, gid mtm.GID, xid uint32, end mtm.LSN) error {
	s.logMu.Lock()
	defer s.logMu.Unlock()
	if err := s.readWholeTo(ctx, end); err != nil {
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
	if err := t.values.End(ctx, s.lists); err != nil {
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
