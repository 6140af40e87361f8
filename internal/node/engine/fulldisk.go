package engine

import (
	"context"

	"mtm"
	"mtm/internal/base/fulldisk"
)

var _ fulldisk.Gate = (*gate)(nil)

// noReserve stands in for a Config.Reserve of nil.
type noReserve struct{}

func (noReserve) Full() *mtm.Error { return nil }
func (noReserve) Need()            {}

// DiskFull implements fulldisk.Gate.
func (g *gate) DiskFull() *mtm.Error { return g.reserve.Full() }

// AwaitRoom implements fulldisk.Gate. A slot that was lost for lack of space is recreated as soon as there is room.
func (g *gate) AwaitRoom(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, g.timeout)
	defer cancel()
	for {
		g.mu.Lock()
		slotless, changed := g.ordersOnly.Load(), g.changed
		g.mu.Unlock()
		if g.reserve.Need(); !slotless {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// Checkpoint has the journal make its next checkpoint as soon as it can.
func (e *Engine) Checkpoint() {
	if m := e.current.Load(); m != nil {
		m.loop.due.Store(0)
	}
}
