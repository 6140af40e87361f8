package engine

import (
	"context"

	"mtm"
)

// Audit implements gateway.Audit.
func (e *Engine) Audit(ctx context.Context, xid uint32) (sends bool, err error) {
	m := e.current.Load()
	if m == nil {
		return false, &mtm.Error{Code: "57P03", Msg: "the node is not ready yet", Hint: "See mtmctl status."}
	}
	return m.Capture.Audit(ctx, xid)
}
