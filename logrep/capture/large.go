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

// largeMessage adds a message of mtm.send_large_objects to the payload. No rollback to a savepoint can follow such a message.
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

// checkLarge refuses t unless its payload has all the changes of large objects that the WAL shows for it (logged).
func (s *captureStream) checkLarge(t *capturedTxn, logged *audit.LargeObjects) error {
	err := t.large.Check(logged)
	if errors.Is(err, largeobj.ErrUnsent) {
		s.missedLarge.Store(true)
	}
	return err
}
