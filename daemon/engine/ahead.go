package engine

import (
	"mtm/internal/mtm"
	"mtm/logrep/apply"
)

// ApplyAhead starts to apply a large transaction that is still running on another node (see apply.Applier.Ahead). It declines, and returns nil,
// while this node is not part of a running cluster.
func (e *Engine) ApplyAhead(g apply.Growing) mtm.Follower {
	if m := e.current.Load(); m != nil {
		return m.applier.Ahead(g)
	}
	g.Done(apply.AheadGeneration)
	return nil
}
