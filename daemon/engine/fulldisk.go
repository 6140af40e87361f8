package engine

import (
	"context"

	"mtm/internal/mtm"
	"mtm/internal/pg/fulldisk"
)

var _ fulldisk.Gate = (*gate)(nil)

// noReserve stands in for a Config.Reserve of nil.
type noReserve struct{}

func (noReserve) Full() *mtm.Error      { return nil }
func (noReserve) Need() <-chan struct{} { return nil }

// DiskFull implements fulldisk.Gate.
func (g *gate) DiskFull() *mtm.Error { return g.reserve.Full() }

// AwaitRoom implements fulldisk.Gate. A slot that was lost for lack of space is recreated as soon as there is room.
func (g *gate) AwaitRoom(ctx context.Context, needsSlot bool) {
	ctx, cancel := context.WithTimeout(ctx, g.timeout)
	defer cancel()
	for {
		g.mu.Lock()
		slotless, changed := g.ordersOnly.Load(), g.changed
		g.mu.Unlock()
		if done := g.reserve.Need(); done != nil && !closes(ctx, done) || !slotless || !needsSlot || !closes(ctx, changed) {
			return
		}
	}
}

// closes waits for c, and reports whether that was closed before ctx ended.
func closes(ctx context.Context, c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	case <-ctx.Done():
		return false
	}
}

// Checkpoint has the journal make its next checkpoint as soon as it can.
func (e *Engine) Checkpoint() {
	if m := e.current.Load(); m != nil {
		m.loop.due.Store(0)
	}
}
