package engine

import (
	"context"
	"fmt"

	"mtm"
	"mtm/proto"
)

var errNotReady = &mtm.Error{Code: "57P03", Msg: "the node is not ready yet", Hint: "See mtmctl status."}

// Audit implements gateway.Audit.
func (d Database) Audit(ctx context.Context, xid uint32) (sends bool, err error) {
	_, capture, release, err := d.useCapture(ctx)
	if err != nil {
		return false, err
	}
	defer release()
	return capture.Audit(ctx, xid)
}

// LargeObjects implements gateway.LargeObjects. It fails if a member's release cannot replicate large objects, since that member would refuse the
// transaction without saying why.
func (d Database) LargeObjects(ctx context.Context, xid uint32) (next func(context.Context) (string, error), err error) {
	status := d.Status()
	if status == nil {
		return nil, errNotReady
	}
	m, capture, release, err := d.useCapture(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	if next, err = capture.LargeObjects(ctx, xid); next == nil {
		return nil, err
	}
	for _, id := range status.Generation.Members.Intersect(status.Connected).Without(d.cfg.NodeID).IDs() {
		if !m.Queue.Features(id).Has(proto.FeatureLargeObjects) {
			return nil, &mtm.Error{
				Code: mtm.CodeNotSupported, Msg: fmt.Sprintf("large objects cannot be replicated to node %d", id),
				Detail: "It runs an older release of mtm.", Hint: "Upgrade mtmd on all nodes.",
			}
		}
	}
	return next, nil
}

// MissedLargeObjects implements gateway.LargeObjects.
func (d Database) MissedLargeObjects() bool {
	m := d.current.Load()
	return m != nil && m.others.captureIn(d.id).MissedLargeObjects()
}
