package capture

import (
	"context"
	"errors"
	"fmt"

	"mtm/internal/mtm"
	"mtm/logrep/pgoutput"
)

// This file ends the transactions that the stream has decoded: it gives them to the sink, or reports that they have bypassed mtm.

// prepared ends a transaction that was prepared, and delivers it if it is ours.
func (s *captureStream) prepared(ctx context.Context, t *capturedTxn, m pgoutput.Prepare) error {
	if t == nil {
		return fmt.Errorf("prepare of %q that never began: %w", m.GID, pgoutput.ErrMalformed)
	}
	if user, ok := mtm.ParseUserName(m.GID); ok {
		return s.userPrepared(ctx, t, user, m.XID, mtm.LSN(m.EndLSN))
	}
	gid, ours := mtm.ParseGID(m.GID)
	if !ours && t.replicated() && !t.origin && !t.imported {
		s.incident(fmt.Sprintf("a transaction prepared directly as %q changed %s", m.GID, t.table))
	}
	if !ours || gid.Origin != s.cfg.Node || t.origin || t.out == nil {
		return t.abort()
	}
	lsn := mtm.LSN(mtm.LSN(m.EndLSN))
	s.mu.Lock()
	again := lsn <= s.delivered
	s.mu.Unlock()
	if again { // PostgreSQL sends again what was not confirmed when the connection broke
		s.decoded(gid)
		return t.abort()
	}
	t.mayWait = len(t.announced) == 0 && len(t.orders) == 0
	err := s.addUndecoded(ctx, t, gid, m.XID, lsn)
	if err == nil {
		t, err = s.withUser(gid, t)
	}
	if err == nil && t.subxacts.rolledBack {
		err = errRolledBackEarly
	}
	if refusal, is := err.(*mtm.Error); is {
		s.taken(gid, lsn)
		s.sink.Refused(gid, lsn, refusal)
		return t.abort()
	}
	if err != nil {
		return errors.Join(err, t.abort())
	}
	if t.locks != nil {
		s.readKeysLater(unreadTxn{t, gid, lsn}, mtm.LSN(m.PrepareLSN))
		return nil
	}
	p, err := t.finish()
	if err != nil {
		return err
	}
	s.taken(gid, lsn)
	s.deliver(gid, lsn, p)
	return nil
}

// taken notes that the sink gets gid, which ends at lsn, or its refusal. No later stream delivers it again.
func (s *captureStream) taken(gid mtm.GID, lsn mtm.LSN) {
	s.mu.Lock()
	s.delivered = lsn
	s.mu.Unlock()
	s.decoded(gid)
}

// deliver gives the sink the payload of a prepared transaction.
func (s *captureStream) deliver(gid mtm.GID, lsn mtm.LSN, p mtm.Payload) {
	if p.Has(mtm.PayloadDDL) {
		s.cfg.Catalog.Prepared(gid)
	}
	for _, other := range s.cfg.Catalog.Rivals.Enter(gid, p) { // first: what has lost by then is not sent at all
		table := s.cfg.Catalog.Rivals.Table(gid, other)
		s.sink.Blocked(other, gid, table)
		s.sink.Blocked(gid, other, table)
	}
	s.sink.Captured(gid, lsn, p)
}

// heldOpen ends a chunk of t. It delivers a transaction that a session of ours holds open, when all of it is here.
func (s *captureStream) heldOpen(ctx context.Context, t *capturedTxn) error {
	if t == nil {
		return nil
	}
	t.messages.endChunk()
	if t.told || t.out == nil || t.open.Origin != s.cfg.Node {
		return nil
	}
	if err := s.dropAborted(ctx, t, t.messages.lastNote); err != nil {
		return err
	}
	t.told = true
	t.flags |= mtm.PayloadStreamed
	var refusal *mtm.Error
	if len(t.orders) > 0 || len(t.announced) > 0 {
		refusal = errHeldOrder
	} else if t.subxacts.rolledBack {
		refusal = errRolledBackEarly
	} else if err := s.addUndecoded(ctx, t, t.open, uint32(t.xid), t.openAt); err != nil && !errors.As(err, &refusal) {
		return err
	}
	if refusal == nil && !t.onlyDraws() {
		refusal = t.hazard.Refusal()
	}
	if refusal != nil {
		s.decoded(t.open)
		s.sink.Refused(t.open, 0, refusal)
		err := t.abort()
		t.out = nil
		return err
	}
	p, err := t.finish()
	t.out = nil
	if err != nil {
		return err
	}
	s.decoded(t.open)
	if p.Has(mtm.PayloadDDL) {
		s.cfg.Catalog.Prepared(t.open)
	}
	s.sink.Captured(t.open, mtm.LSN(t.xid), p)
	return nil
}

// committed ends a transaction that committed plainly, before end: without us, unless it came by replication, or an earlier life of ours
// had its session hold it open. PostgreSQL sends again what that had not acknowledged.
func (s *captureStream) committed(t *capturedTxn, end mtm.LSN) error {
	if t == nil {
		return nil
	}
	if t.late {
		s.incident(fmt.Sprintf("transaction %v changed %s during COMMIT: that change is on this node only", t.open, t.table))
	} else if t.replicated() && !t.origin && !t.imported && t.open.IsZero() && (!t.claims || end > s.began) {
		s.incident(fmt.Sprintf("a transaction committed directly in PostgreSQL changed %s: that change is on this node only", t.table))
	}
	return nil
}
