package engine

import (
	"context"

	"mtm/internal/mtm"
)

var errNotReady = &mtm.Error{Code: "57P03", Msg: "the node is not ready yet", Hint: "See mtmctl status."}

// Audit implements api.Audit.
func (d Database) Audit(ctx context.Context, xid uint32) (sends bool, err error) {
	_, capture, release, err := d.useCapture(ctx)
	if err != nil {
		return false, err
	}
	defer release()
	return capture.Audit(ctx, xid)
}

// LargeObjects implements api.LargeObjects.
func (d Database) LargeObjects(ctx context.Context, xid uint32) (next func(context.Context) (string, error), err error) {
	_, capture, release, err := d.useCapture(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	return capture.LargeObjects(ctx, xid)
}

// MissedLargeObjects implements api.LargeObjects.
func (d Database) MissedLargeObjects() bool {
	m := d.current.Load()
	return m != nil && m.others.captureIn(d.id).MissedLargeObjects()
}
