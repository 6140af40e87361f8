package capture

import (
	"context"
	"fmt"

	"mtm"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/wal"
)

// Logical decoding leaves out row locks and writes to catalogs. Capture reads those from the write-ahead log itself.

// openLog starts reading the log where the slot does.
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

// progress tells the monitor that the stream is not stuck, although no message is taken from it.
func (s *captureStream) progress() {
	s.heard.Add(1)
	s.moved.Add(1)
}

// followLog keeps the reader near the stream's position, between transactions. So no commit waits for much of the log, and the slot is
// never confirmed beyond a segment that the reader needs. fully: somebody waits for it.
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
	if err := s.searchTo(ctx, needed); err != nil {
		return err
	}
	s.others.passed(s.log.Passed())
	for _, end := range s.log.Unsent(at) {
		if s.home == nil || end > s.resume.at { // a follower has reported what precedes its start
			s.incidentAt(end, "a transaction committed directly in PostgreSQL changed a large object: that change is on this node only")
		}
	}
	return nil
}

// searchTo precedes passing end in any way. The caller holds logMu.
func (s *captureStream) searchTo(ctx context.Context, end mtm.LSN) error {
	if err := s.log.CatchUp(ctx, end); err != nil {
		return err
	}
	return s.checkOrigins()
}

// searchAll is searchTo the end of what is flushed.
func (s *captureStream) searchAll(ctx context.Context) error {
	rows, err := postgres.Query(ctx, s.lists, "SELECT pg_current_wal_flush_lsn()")
	if err != nil {
		return fmt.Errorf("find the end of the write-ahead log: %w", err)
	}
	end, err := postgres.ParseLSN(rows[0][0])
	if err != nil {
		return err
	}
	return s.searchTo(ctx, end)
}

// mayPass is searchTo for a caller that does not.
func (s *captureStream) mayPass(ctx context.Context, end mtm.LSN) error {
	s.logMu.Lock()
	defer s.logMu.Unlock()
	return s.searchTo(ctx, end)
}

// addUndecoded completes t, a transaction of this node's gateway that has made its last change before end, with what the log says of it.
// An *mtm.Error refuses it.
func (s *captureStream) addUndecoded(ctx context.Context, t *capturedTxn, gid mtm.GID, xid uint32, end mtm.LSN) error {
	s.logMu.Lock()
	defer s.logMu.Unlock()
	if err := s.searchTo(ctx, end); err != nil {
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
