package engine

import (
	"context"
	"fmt"

	"mtm"
	"mtm/proto"
)

var errNotReady = &mtm.Error{Code: "57P03", Msg: "the node is not ready yet", Hint: "See mtmctl status."}

// Audit implements gateway.Audit.
func (e *Engine) Audit(ctx context.Context, xid uint32) (sends bool, err error) {
	m := e.current.Load()
	if m == nil {
		return false, errNotReady
	}
	return m.Capture.Audit(ctx, xid)
}

// LargeObjects implements gateway.LargeObjects. A member that does not know them would refuse the transaction without saying why.
func (e *Engine) LargeObjects(ctx context.Context, xid uint32) (next func(context.Context) (string, error), err error) {
	m, status := e.current.Load(), e.Status()
	if m == nil || status == nil {
		return nil, errNotReady
	}
	if next, err = m.Capture.LargeObjects(ctx, xid); next == nil {
		return nil, err
	}
	for _, id := range status.Generation.Members.Intersect(status.Connected).Without(e.cfg.NodeID).IDs() {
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
func (e *Engine) MissedLargeObjects() bool {
	m := e.current.Load()
	return m != nil && m.Capture.MissedLargeObjects()
}
