package capture

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
	"mtm/internal/text/anybytes"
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
	// unreadGrace is how long those transactions may still take once the stream has ended.
	unreadGrace = 3 * time.Second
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
	content, err := anybytes.Marshal(f)
	if err != nil {
		return err
	}
	return t.footprint(0, &pgoutput.Logical{Transactional: true, Prefix: mtm.FootprintPrefix, Content: content})
}

// readKeysLater hands t to readKeys. start is where its PREPARE begins: the slot keeps t until it is delivered, like any transaction.
func (s *captureStream) readKeysLater(t unreadTxn, start mtm.LSN) {
	s.mu.Lock()
	s.unreadFrom = append(s.unreadFrom, start)
	s.mu.Unlock()
	s.taken(t.gid, t.lsn)
	s.unread <- t
}

// readKeys delivers or refuses each transaction from s.unread, in order, until that is closed.
func (s *captureStream) readKeys(stream context.Context) {
	defer s.keys.Close()
	ctx, cancel := context.WithCancel(context.WithoutCancel(stream))
	defer cancel()
	defer context.AfterFunc(stream, func() { time.AfterFunc(unreadGrace, cancel) })()
	for first := range s.unread {
		waiting := []unreadTxn{first}
		for range min(len(s.unread), maxUnread-1) {
			waiting = append(waiting, <-s.unread)
		}
		s.deliverWithKeys(ctx, waiting)
	}
}

// deliverWithKeys reads the keys of all of waiting at once. If that fails, the cause may be one transaction's table, or a session that was lost, so
// it reads them one by one. Finder.Read fails only for a cause that all share, and so refuses the rest too.
func (s *captureStream) deliverWithKeys(ctx context.Context, waiting []unreadTxn) {
	s.keysMu.Lock()
	defer s.keysMu.Unlock()
	locks := make([]*rowkeys.Locks, len(waiting))
	for i, t := range waiting {
		locks[i] = t.locks
	}
	footprints, together := s.keys.ReadAll(ctx, s.catchUpBeside, locks)
	var err error
	for i, t := range waiting {
		if together != nil && err == nil {
			err = s.keys.Read(ctx, s.catchUpBeside, t.locks, t.addLocks)
		}
		for n := 0; together == nil && err == nil && n < len(footprints[i]); n++ {
			err = t.addLocks(footprints[i][n])
		}
		s.deliverUnread(t, err)
		s.mu.Lock()
		s.unreadFrom = slices.Delete(s.unreadFrom, 0, 1)
		s.mu.Unlock()
	}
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
	s.cfg.Log.Warn("aborting a transaction whose row locks could not be read", logkey.GID, t.gid.String(), logkey.Err, errors.Join(err, t.abort()))
	s.sink.Refused(t.gid, t.lsn, rowLockRefusal(err))
}
