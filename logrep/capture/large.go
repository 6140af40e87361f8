package capture

import (
	"context"
	"errors"

	"mtm/logrep/internal/audit"
	"mtm/logrep/internal/largeobj"
	"mtm/logrep/pgoutput"
)

// LargeObjects prepares to send the large-object changes of the open transaction xid, which has made its last change. next returns the argument
// for each call of mtm.send_large_objects, and then the empty string. If next is nil, there is nothing to send. Errors are *mtm.Error.
func (c *Capture) LargeObjects(ctx context.Context, xid uint32) (next func(context.Context) (string, error), err error) {
	sender, err := afterWALFlush(ctx, c, func(ctx context.Context, a *auditing) (*largeobj.Sender, error) {
		verdict, xids, err := a.check(ctx, xid)
		if err != nil || verdict.Large == nil {
			return nil, err
		}
		return largeobj.NewSender(verdict.Large, xids), nil
	})
	if sender == nil {
		return nil, err
	}
	return func(ctx context.Context) (string, error) {
		switch {
		case sender.Done():
			return "", nil
		case sender.Reads():
			return afterWALFlush(ctx, c, func(ctx context.Context, a *auditing) (string, error) { return sender.Next(ctx, a.conn) })
		}
		return sender.Next(ctx, nil)
	}, nil
}

// MissedLargeObjects reports whether a transaction has been refused because it changed a large object unexpectedly, so that the change was not
// collected for the other nodes before the commit (LargeObjects).
func (c *Capture) MissedLargeObjects() bool { return c.missedLarge.Load() }

// largeMessage adds changes of large objects, from a logical message of mtm.send_large_objects, to the data that t sends to the other nodes. That
// function runs just before the commit, so no rollback to a savepoint can undo the message.
func (t *capturedTxn) largeMessage(subxid uint32, m *pgoutput.Logical) error {
	if err := t.sendDDL(); err != nil {
		return err
	}
	t.changes[subxid]++
	if t.table == "" {
		t.table = "large objects"
	}
	return t.large.Take(m.Prefix, m.Content, func(kind byte, body []byte) error {
		if t.out == nil {
			return nil
		}
		return t.out.Frame(subxid, kind, body)
	})
}

// checkLarge returns an error, which aborts t, unless the data that t sends to the other nodes has all the changes of large objects that the WAL
// shows for t (logged).
func (s *captureStream) checkLarge(t *capturedTxn, logged *audit.LargeObjects) error {
	err := t.large.Check(logged)
	if errors.Is(err, largeobj.ErrUnsent) {
		s.missedLarge.Store(true)
	}
	return err
}
