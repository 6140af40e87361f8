package capture

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm"
	"mtm/logrep/internal/logkey"
	"mtm/logrep/internal/rowkeys"
	"mtm/logrep/pgoutput"
)

// A transaction's row locks go to the other nodes in its payload. If the keys of a few rows must be read for that, another goroutine reads them,
// for all transactions that wait by then, and delivers those. Later transactions pass meanwhile. That is safe, because none has seen a
// transaction that is still prepared, and a node that starts rolls back what its journal lacks.

const (
	// maxUpdates bounds capturedTxn.updates. The locks of a transaction with more updates are found by a query.
	maxUpdates = 10_000
	// maxUnread is how many transactions may wait for their keys before the stream waits too, and how many share a query.
	maxUnread = 64
)

// unreadTxn is a prepared transaction that waits for the keys of its locked rows.
type unreadTxn struct {
	*capturedTxn
	gid mtm.GID
	lsn mtm.LSN
}

// addRowLocks adds the row locks of transaction xid to its payload, or leaves some in t.locks for readKeysLater. A transaction that stays on this
// node needs none. The caller holds logMu, which is released while keys are read.
func (s *captureStream) addRowLocks(ctx context.Context, t *capturedTxn, xid uint32) error {
	txn := s.log.Transaction(xid)
	if txn == nil || s.cfg.RowLocks == nil || !s.cfg.RowLocks() {
		return nil
	}
	if err := t.sendDDL(); err != nil || !t.replicated() && !t.emitted {
		return err
	}
	p := rowkeys.Payload{DDL: t.flags&mtm.PayloadDDL != 0, Updates: t.updates, OnlyChecks: t.onlyChecks}
	if t.subxacts.top == 0 { // it was not streamed, so it has nothing that was rolled back
		p.Frames = t.out.Frames()
	}
	locks, err := s.definitions.Locks(ctx, s.lists, txn, p)
	if err == nil && locks != nil && len(locks.Named) > 0 {
		err = t.addLocks(mtm.Footprint{Rows: locks.Named})
	}
	if err != nil || !locks.Unread() {
		return err
	}
	if t.mayWait && p.Frames != nil && locks.Few() {
		t.locks = locks
		return nil
	}
	s.logMu.Unlock() // readKeys takes it while it holds keysMu
	defer s.logMu.Lock()
	s.keysMu.Lock()
	defer s.keysMu.Unlock()
	catchUp := func(ctx context.Context, _ *pgconn.PgConn, flushed mtm.LSN, then func()) error {
		s.logMu.Lock()
		defer s.logMu.Unlock()
		defer then()
		return s.log.CatchUp(ctx, flushed) // unlike catchUpBeside, it shows the monitor that the stream makes progress
	}
	return s.keys.Read(ctx, catchUp, locks, func(f mtm.Footprint) error {
		s.progress()
		return t.addLocks(f)
	})
}

func (t *capturedTxn) addLocks(f mtm.Footprint) error {
	content, err := json.Marshal(f)
	if err != nil {
		return err
	}
	return t.footprint(0, &pgoutput.Logical{Transactional: true, Prefix: mtm.FootprintPrefix, Content: content})
}

// readKeysLater hands t to readKeys.
func (s *captureStream) readKeysLater(ctx context.Context, t unreadTxn) error {
	select {
	case s.unread <- t:
		s.taken(t.gid, t.lsn)
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// readKeys delivers or refuses each transaction from s.unread, until that is closed.
func (s *captureStream) readKeys(ctx context.Context) {
	defer s.keys.Close()
	for first := range s.unread {
		waiting, locks := []unreadTxn{first}, []*rowkeys.Locks{first.locks}
		for range min(len(s.unread), maxUnread-1) {
			t := <-s.unread
			waiting, locks = append(waiting, t), append(locks, t.locks)
		}
		for i, err := range s.addKeys(ctx, waiting, locks) {
			s.deliverUnread(waiting[i], err)
		}
	}
}

// addKeys adds its locks to each of waiting, and returns the error of each.
func (s *captureStream) addKeys(ctx context.Context, waiting []unreadTxn, locks []*rowkeys.Locks) []error {
	s.keysMu.Lock()
	defer s.keysMu.Unlock()
	errs := make([]error, len(waiting))
	footprints, failure := s.keys.ReadAll(ctx, s.catchUpBeside, locks)
	for i, t := range waiting {
		if failure != nil { // the cause may be one transaction's table, or a session that was lost
			errs[i] = s.keys.Read(ctx, s.catchUpBeside, t.locks, t.addLocks)
			continue
		}
		for _, f := range footprints[i] {
			errs[i] = errors.Join(errs[i], t.addLocks(f))
		}
	}
	return errs
}

// catchUpBeside is the rowkeys.CatchUp of a goroutine other than the stream's reader.
func (s *captureStream) catchUpBeside(ctx context.Context, conn *pgconn.PgConn, flushed mtm.LSN, then func()) error {
	s.logMu.Lock()
	defer s.logMu.Unlock()
	defer then()
	return s.log.CatchUpOn(ctx, conn, flushed)
}

// deliverUnread delivers t, or refuses it if err has kept its keys from being read.
func (s *captureStream) deliverUnread(t unreadTxn, err error) {
	var p mtm.Payload
	if err == nil {
		p, err = t.finish()
	}
	if err == nil {
		s.deliver(t.gid, t.lsn, p)
		return
	}
	s.cfg.Log.Warn("aborting a transaction whose row locks could not be read", logkey.GID, t.gid.String(), logkey.Error, errors.Join(err, t.abort()))
	s.sink.Refused(t.gid, t.lsn, rowLockRefusal(err))
}
